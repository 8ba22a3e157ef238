package terraform

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// startMoto runs the AWS emulator on a loopback port until the test ends, and returns its URL.
func startMoto(t *testing.T) string {
	t.Helper()
	if _, err := exec.LookPath("moto_server"); err != nil {
		missing(t, "moto_server")
	}
	home := t.TempDir()
	log, err := os.Create(filepath.Join(home, "moto.log"))
	check(t, err)
	defer log.Close()
	moto := exec.CommandContext(t.Context(), "moto_server", "--host", "127.0.0.1", "--port", "0")
	moto.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + home, "AWS_EC2_METADATA_DISABLED=true",
		"MOTO_IAM_LOAD_MANAGED_POLICIES=true"}
	moto.Stderr = log
	check(t, moto.Start())
	t.Cleanup(func() {
		_ = moto.Wait() // the test's context has killed it
		if text := read(t, log.Name()); t.Failed() {
			t.Logf("end of moto's log:\n%s", text[max(0, len(text)-2000):])
		}
	})
	listening := regexp.MustCompile(`Running on (http://127\.0\.0\.1:\d+)\s`)
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		if m := listening.FindStringSubmatch(read(t, log.Name())); m != nil {
			return m[1]
		}
	}
	t.Fatal("moto did not start")
	return ""
}

// state returns the attributes of the managed resources in dir, keyed by "type.name".
func state(t *testing.T, dir string) map[string]map[string]any {
	t.Helper()
	var s struct {
		Resources []struct {
			Mode, Type, Name string
			Instances        []struct{ Attributes map[string]any }
		}
	}
	check(t, json.Unmarshal([]byte(read(t, dir+"/terraform.tfstate")), &s))
	resources := map[string]map[string]any{}
	for _, r := range s.Resources {
		if r.Mode == "managed" && len(r.Instances) > 0 {
			resources[r.Type+"."+r.Name] = r.Instances[0].Attributes
		}
	}
	return resources
}

// checkZoneAffinity turns zone_affinity on in the applied example. That must update the load balancer and nothing else.
func checkZoneAffinity(t *testing.T, dir string) {
	t.Helper()
	const address = "module.minimal.module.kai.aws_lb.kai"
	// moto drops some policies of the group, so no plan is empty. Compare two plans, and apply only their difference.
	off := makePlan(t, dir, "-refresh=false").Resources
	write(t, dir, "../../aws/examples/minimal/zone_override.tf", `module "kai" { zone_affinity = true }`)
	on := makePlan(t, dir, "-refresh=false").Resources
	var changes []string
	for _, r := range on {
		if !slices.ContainsFunc(off, func(old resource) bool { return reflect.DeepEqual(old, r) }) {
			changes = append(changes, strings.Join(r.Change.Actions, ",")+" "+r.Address)
		}
	}
	if len(on) != len(off) || !slices.Equal(changes, []string{"update " + address}) {
		t.Errorf("zone_affinity plans %q, want only an update of the load balancer", changes)
	}
	must(t, dir, "apply", "-auto-approve", "-refresh=false", "-target="+address)
	lb := state(t, dir)["aws_lb.kai"]
	if lb["enable_cross_zone_load_balancing"] != false ||
		lb["dns_record_client_routing_policy"] != "availability_zone_affinity" {
		t.Errorf("the load balancer has no zone affinity: %v", lb)
	}
}

// TestApplyToMoto applies the minimal example, turns on zone affinity, and then tries both ways of deleting the example
// while it is protected.
func TestApplyToMoto(t *testing.T) {
	needTerraform(t)
	url := startMoto(t)
	dir := workspace(t, "aws", "testdata/moto")
	write(t, dir, "moto.auto.tfvars", fmt.Sprintf("moto = %q\n", url))
	must(t, dir, "apply", "-auto-approve", "-parallelism=30")

	created := state(t, dir)
	contains(t, fmt.Sprint(created["aws_iam_role_policy.node"]["policy"]),
		"secret:kai-kai-cluster-secret-", "ecr:GetAuthorizationToken",
		`"arn:aws:ecr:eu-central-1:123456789012:repository/team/kai"`)
	script, err := base64.StdEncoding.DecodeString(fmt.Sprint(created["aws_launch_template.node"]["user_data"]))
	check(t, err)
	contains(t, string(script), "docker login", fmt.Sprint("s3://", created["aws_s3_bucket.snapshots"]["bucket"]))

	checkGeneratedSecret(t, dir, url)
	checkZoneAffinity(t, dir)

	refused := func(command, reason string) {
		out, err := terraform(t, dir, command, "-auto-approve", "-refresh=false")
		if err == nil || !strings.Contains(out, reason) {
			t.Errorf("%s did not fail with %q: %v\n%s", command, reason, err, out[max(0, len(out)-3000):])
		}
		left := state(t, dir)
		for name := range created {
			if left[name] == nil && name != "terraform_data.protection" {
				t.Errorf("%s deleted %s", command, name)
			}
		}
	}
	refused("destroy", "deletion_protection is on")
	check(t, os.Remove(dir+"/cluster.tf"))
	refused("apply", "Error: deleting AWS DynamoDB Table (kai-kai-deletion-protection)")
}
