package terraform

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestGCP validates the module and its examples with the real provider. The plan uses that provider's schema and
// validation with mocked responses, because a configured provider contacts Google.
func TestGCP(t *testing.T) {
	needTerraform(t)
	checkGuarded(t, must(t, workspace(t, "google", "gcp"), "graph"))
	dir := workspace(t, "google", "testdata/gcp")
	must(t, dir, "validate")
	var message struct {
		Plan plan `json:"test_plan"`
	}
	for line := range strings.Lines(must(t, dir, "test", "-verbose", "-json")) {
		check(t, json.Unmarshal([]byte(line), &message))
	}
	p := message.Plan
	checkDocumented(t, "gcp", p)
	checkConstraints(t, p)

	const (
		template = `google_compute_region_instance_template.node["main"]`
		group    = `google_compute_region_instance_group_manager.node["main"]`
		bucket   = "google_storage_bucket.snapshots[0]"
		reader   = "google_artifact_registry_repository_iam_member.image[0]"
		balancer = "google_compute_region_backend_service.kai"
		affinity = "network_pass_through_lb_traffic_policy.zonal_affinity."
	)
	for example, zones := range map[string]string{"minimal": "3", "complete": "3", "spot_mixed": "2"} {
		module := "module." + example + ".module.kai."
		for _, c := range []struct{ resource, path, want string }{
			{reader, "repository", "images"},
			{reader, "location", "europe-west3"},
			{group, "stateful_disk.device_name", "data"},
			{group, "stateful_disk.delete_rule", "NEVER"},
			{group, "update_policy.max_unavailable_fixed", zones},
			{template, "disk.disk_type", "pd-balanced,pd-ssd"},
			{template, "metadata.google-logging-enabled", "true"},
			{group, "auto_healing_policies.health_check", ""},
			{bucket, "lifecycle_rule.condition.days_since_noncurrent_time", "7,1"},
			{bucket, "lifecycle_rule.condition.with_state", "ARCHIVED,ARCHIVED"},
			{bucket, "lifecycle_rule.condition.matches_prefix", "kai/log/"},
			{balancer, affinity + "spillover", ""},
			{"google_compute_firewall.deny", "priority", "65533"},
			{"google_compute_firewall.deny", "deny.ports", "11211,11212,11213,11214,11213"},
		} {
			if got := p.value(t, module+c.resource, c.path); got != c.want {
				t.Errorf("%s%s: %s is %q, want %q", module, c.resource, c.path, got, c.want)
			}
		}
		contains(t, p.value(t, module+template, "disk.device_name"), "data")
		secret := map[bool]string{true: "kai-kai-cluster-secret", false: "KAI_CLUSTER_SECRET"}[example == "spot_mixed"]
		contains(t, p.value(t, module+template, "metadata.user-data"), "/secrets/"+secret+"'\n")
		recovers := strings.Contains(p.value(t, module+template, "metadata.user-data"), "KAI_AUTO_RECOVER=5m\n")
		if recovers != (example == "spot_mixed") {
			t.Errorf("%s: unattended recovery is %t, but only the spot example turns it on", example, recovers)
		}
		contains(t, p.value(t, module+template, "metadata.user-data"),
			"--registries=europe-west3-docker.pkg.dev", "ExecStop=-", "ExecStartPre=/bin/bash /etc/kai/prepare",
			"KAI_HIBERNATE=true\n", "KAI_BACKUP_CONTINUOUS=5s\n", "secret KAI_CLUSTER_SECRET",
			"--log-driver json-file ", "ExecStopPost=-/bin/bash /etc/kai/report\n",
			"KAI_DRAIN_TIMEOUT=105s\n", "docker stop --time 110 ", "TimeoutStopSec=115\n")
	}
	for _, c := range []struct{ resource, path, want string }{
		{"module.at_zero." + template, "disk.disk_type", "hyperdisk-balanced,hyperdisk-balanced"},
		{"module.at_zero." + balancer, affinity + "spillover", "ZONAL_AFFINITY_SPILL_CROSS_ZONE"},
		{"module.at_zero." + balancer, affinity + "spillover_ratio", "0"},
		{"module.at_zero." + balancer, "backend.balancing_mode", "CONNECTION"}, // the override keeps other blocks
		{`module.longest_name["new_bucket"].` + template, "disk.disk_type", "pd-balanced,hyperdisk-throughput"},
		{`module.complete.module.kai.google_logging_metric.alarm["degraded"]`, "filter",
			`resource.type="gce_instance" AND ("kai/kai/degraded" OR "kai/kai/unavailable")`},
		{"module.complete.module.kai.google_compute_firewall.iap_ssh[0]", "source_ranges", "35.235.240.0/20"},
	} {
		if got := p.value(t, c.resource, c.path); got != c.want {
			t.Errorf("%s: %s is %q, want %q", c.resource, c.path, got, c.want)
		}
	}
	t.Run("prepare", func(t *testing.T) { checkPrepare(t, p.value(t, "module.at_zero."+template, "metadata.user-data")) })
	if got := p.value(t, "module.at_zero."+group, "target_size"); got != "0" {
		t.Errorf("a cluster of size 0 has target size %s", got)
	}
	contains(t, p.value(t, "module.at_zero."+template, "metadata.user-data"), "KAI_BOOTSTRAP_EXPECT=3\n")
}

// TestZoneAffinityLinksEveryFile: if a file were missing, a change of source would destroy the resources in it.
func TestZoneAffinityLinksEveryFile(t *testing.T) {
	files := func(dir string, except ...string) []string {
		entries, err := os.ReadDir(dir)
		check(t, err)
		var names []string
		for _, entry := range entries {
			if name := entry.Name(); name[0] != '.' && !slices.Contains(except, name) {
				names = append(names, name)
			}
		}
		return names
	}
	shared := files("gcp", "README.md", "examples")
	for _, name := range shared {
		link, want := filepath.Join("gcp-zone-affinity", name), "../gcp/"+name
		if target, err := os.Readlink(link); err != nil || target != want {
			t.Errorf("%s is not a link to %s; run ln -sfn %[2]s terraform/%[1]s", link, want)
		}
	}
	for _, name := range files("gcp-zone-affinity", "README.md", "zone_affinity_override.tf") {
		if !slices.Contains(shared, name) {
			t.Errorf("gcp-zone-affinity has %s, which gcp lacks", name)
		}
	}
}

// TestGroupOutlivesItsZones: the google provider replaces a group whose zones change. All nodes would end at once.
func TestGroupOutlivesItsZones(t *testing.T) {
	source, err := os.ReadFile("gcp/mig.tf")
	if err != nil {
		t.Fatal(err)
	}
	_, group, _ := strings.Cut(string(source), `resource "google_compute_region_instance_group_manager" "node"`)
	if !regexp.MustCompile(`(?s)\n  lifecycle \{[^}]*ignore_changes += \[[^]]*\bdistribution_policy_zones\b`).MatchString(group) {
		t.Error("another list of zones replaces the group of nodes")
	}
}
