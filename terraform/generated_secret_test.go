package terraform

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// checkGeneratedSecret requires that the applied example has a valid secret, which is in neither the state nor a plan,
// and which another apply keeps.
func checkGeneratedSecret(t *testing.T, dir, moto string) {
	t.Helper()
	body := fmt.Sprintf(`{"SecretId": %q}`, state(t, dir)["aws_secretsmanager_secret.cluster"]["arn"])
	request, err := http.NewRequest(http.MethodPost, moto, strings.NewReader(body))
	check(t, err)
	request.Header.Set("X-Amz-Target", "secretsmanager.GetSecretValue")
	request.Header.Set("Content-Type", "application/x-amz-json-1.1")
	request.Header.Set("Authorization", // moto takes the service and the region from it
		"AWS4-HMAC-SHA256 Credential=none/20270101/eu-central-1/secretsmanager/aws4_request")
	reply, err := http.DefaultClient.Do(request)
	check(t, err)
	defer func() { _ = reply.Body.Close() }()
	var stored struct{ SecretString string }
	check(t, json.NewDecoder(reply.Body).Decode(&stored))
	if raw, err := base64.StdEncoding.DecodeString(stored.SecretString); err != nil || len(raw) != 32 {
		t.Fatalf("the secret is %q", stored.SecretString)
	}
	const version = "module.minimal.module.kai.aws_secretsmanager_secret_version.cluster[0]"
	again := makePlan(t, dir, "-target="+version).Resources
	i := slices.IndexFunc(again, func(r resource) bool { return r.Address == version })
	if i < 0 || !slices.Equal(again[i].Change.Actions, []string{"no-op"}) {
		t.Errorf("another apply changes the secret: %+v", again)
	}
	if strings.Contains(read(t, dir+"/terraform.tfstate")+must(t, dir, "show", "-json", "plan"), stored.SecretString) {
		t.Error("the secret is in the state or the plan")
	}
}

// TestNoApplySplitsACluster plans each module against the states that earlier applies leave.
func TestNoApplySplitsACluster(t *testing.T) {
	needTerraform(t)
	for module, cloud := range map[string]struct{ provider, mocks, identity, template, inputs, secret string }{
		"aws": {
			"aws", "", `resource "aws_iam_role" "node" {
				name_prefix = "shop-kai-"
				description = "Nodes of shop"
				assume_role_policy = "{}"
			}`, "aws_launch_template.node",
			`vpc_id = "vpc-1", subnet_ids = ["subnet-a"], ssm = false`,
			"arn:aws:secretsmanager:eu-central-1:123456789012:secret:own",
		},
		"gcp": {
			"google", `mock_resource "google_service_account" {
				defaults = { member = "serviceAccount:a@example.com" }
			}`,
			`resource "google_service_account" "node" { account_id = "shop-kai-node" }`,
			"google_compute_region_instance_template.node",
			`project = "shop-1", region = "r", zones = ["r-a"], network = "n", subnetwork = "s"`,
			"projects/p/secrets/own",
		},
	} {
		suite := fmt.Sprintf("mock_provider %q {\n%s\n}\nvariables {\n", cloud.provider, cloud.mocks) +
			strings.ReplaceAll(cloud.inputs, ", ", "\n") +
			"\nname = \"shop\"\nimage = \"registry.example/kai:v1\"\nclient_cidrs = [\"10.0.0.0/8\"]\n}\n"
		files := map[string]string{}
		for i, c := range []struct {
			name, recorded, mode string
			own, refused         bool
		}{
			{"unprotected", "", "", false, true},
			{"skipped_steps", "", "require", false, true},
			{"first_step", "", "accept", false, false},
			{"own_secret", "", "", true, false},
			{"last_step", `{ generates = true, tls_mode = "accept" }`, "require", false, false},
			{"dropped_mode", `{ generates = true, tls_mode = "accept" }`, "", false, true},
			{"dropped_secret", `{ generates = false, tls_mode = "unset" }`, "", false, true},
		} {
			earlier := cloud.identity
			if c.recorded != "" {
				earlier += fmt.Sprintf("\nresource \"terraform_data\" \"first_protection\" { input = %s }", c.recorded)
			}
			files[fmt.Sprintf("earlier%d/main.tf", i)] = earlier + "\n"
			var inputs, failures string
			if c.mode != "" {
				inputs = fmt.Sprintf("settings = { KAI_CLUSTER_TLS_MODE = %q }", c.mode)
			} else if c.own {
				inputs = fmt.Sprintf("secrets = { KAI_CLUSTER_SECRET = %q }", cloud.secret)
			}
			if c.refused {
				failures = cloud.template
			}
			suite += fmt.Sprintf(splitRuns, c.name, i, inputs, failures)
		}
		files["split/split.tftest.hcl"] = suite
		dir := workspace(t, cloud.provider, module)
		for name, text := range files {
			check(t, os.MkdirAll(filepath.Join(dir, filepath.Dir(name)), 0o700))
			write(t, dir, name, text)
		}
		must(t, dir, "get", "-test-directory=split")
		contains(t, must(t, dir, "test", "-test-directory=split"), "14 passed")
	}
}

// splitRuns creates an earlier state, and plans the module against it.
const splitRuns = `
run "before_%[1]s" {
  state_key = "%[1]s"
  module { source = "./earlier%[2]d" }
}
run "%[1]s" {
  state_key = "%[1]s"
  command   = plan
  variables {
    %[3]s
  }
  expect_failures = [%[4]s]
}
`
