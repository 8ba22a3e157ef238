//go:build linux

package e2e

import (
	"encoding/base64"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"kai/node/internal/test/rig"
)

// TestKubernetesHelm installs, repairs, scales, upgrades and rolls back the chart while clients keep one history.
func TestKubernetesHelm(t *testing.T) {
	rig.Wanted(t)
	if os.Getenv("KAI_E2E_KUBERNETES") == "" {
		t.Skip("SKIPPED: make kubernetes runs this beside a Kubernetes of its own")
	}
	k := &kubernetes{t: t, dir: "../../terraform/helm"}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("---- Kubernetes\n%s", k.tell())
		}
	})
	upgrade := func(values string) []string {
		return []string{"upgrade", "kai", ".", "--reset-then-reuse-values", "--set", values}
	}
	refused := func(values, want string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "helm", upgrade(values)...)
		cmd.Dir = k.dir
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Fatalf("an upgrade with %s must fail with %q: %v\n%s", values, want, err, out)
		}
	}
	rollout := func() { k.run("timeout", "5m", "../kubernetes/rollout", "kai") }
	secret := func() string {
		return k.run("kubectl", "get", "secret", "kai", "-o", "jsonpath={.data.KAI_ADMIN_TOKEN}")
	}
	// Without a drain, the partitions of the removed pods would lack replicas for KAI_REPLACE_AFTER.
	scaledIn := func(what string) map[string]rig.Share {
		k.run("kubectl", "wait", "--for=delete", "pod/kai-3", "pod/kai-4", "--timeout=3m")
		return k.settle(what)
	}

	// Five pods need to share the four machines.
	k.run("helm", "install", "kai", ".", "--set", "image=kai-try:1,onePodPerMachine=false",
		"--set", "resources.requests.cpu=100m,resources.requests.memory=1Gi",
		"--set", "settings.KAI_REQUIRE_DATA=true") // a mistake: no pod can become ready
	k.run("kubectl", "wait", "statefulset/kai", "--for=jsonpath={.status.replicas}=3", "--timeout=1m")
	k.run("kubectl", "wait", "pods", "-l", podsOfKai, "--for=jsonpath={.status.phase}=Running", "--timeout=3m")
	k.run("helm", upgrade("settings.KAI_REQUIRE_DATA=false")...)
	k.mustBeCurrent()
	generated := secret()
	token, err := base64.StdEncoding.DecodeString(generated)
	if err != nil {
		t.Fatal(err)
	}
	k.token = "KAI_ADMIN_TOKEN=" + string(token)
	rollout()
	k.settle("three pods have bootstrapped a cluster")
	service := k.run("kubectl", "get", "service", "kai", "-o", "jsonpath={.spec.clusterIP}") + ":11211"
	l := (&cluster{&rig.Cluster{T: t, Loads: new(atomic.Int64)}}).loadAt(rig.Seed(t), service)

	k.run("helm", upgrade("replicas=5")...)
	k.settle("five pods have their shares")
	k.run("helm", "rollback", "kai", "2")
	scaledIn("a rollback has removed two pods")

	k.run("helm", upgrade("replicas=5")...)
	before := k.settle("the two pods are back")
	k.run("helm", upgrade("replicas=3,image=kai-try:2")...)
	scaledIn("an upgrade has removed two pods")
	k.restarted(before, "the new image is everywhere", "kai-0", "kai-1", "kai-2")

	refused("quorum=3:1:3", "cannot change")
	refused("backup.url=s3://unused,backup.restoreArgs={--dry-run}", "only with helm template")
	k.run("helm", upgrade("replicas=4")...)
	before = k.settle("a fourth pod has its share")
	l.finish(t)

	k.run("helm", upgrade("replicas=0")...)
	k.run("kubectl", "wait", "--for=delete", "pods", "-l", podsOfKai, "--timeout=3m")
	refused("replicas=3", "set replicas to 4 first")
	k.run("helm", upgrade("replicas=4")...)
	k.restarted(before, "the cluster is back from zero", "kai-0", "kai-1", "kai-2", "kai-3")
	if secret() != generated {
		t.Error("the generated keys have changed")
	}
	l.verifyThrough(t, k.pods())
}
