//go:build linux

package e2e

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

const (
	chartDir    = "../../terraform/helm"
	smallPods   = "resources.requests.cpu=100m,resources.requests.memory=1Gi,secret.create=false"
	tooLargePod = "resources.requests.cpu=1000" // no machine can run it
)

// forChart returns an installation whose commands run in the chart's directory. Its Secret exists.
func forChart(t *testing.T) *kubernetes {
	t.Helper()
	rig.Wanted(t)
	if os.Getenv("KAI_E2E_KUBERNETES") == "" {
		t.Skip("SKIPPED: make kubernetes runs this beside a Kubernetes of its own")
	}
	k := &kubernetes{t: t, dir: chartDir, token: podToken}
	t.Cleanup(func() {
		if t.Failed() {
			jobs, _ := exec.Command("kubectl", "logs", "-l", "job-name", "--all-containers", "--prefix",
				"--ignore-errors").CombinedOutput()
			t.Logf("---- Kubernetes\n%s%s", k.tell(), jobs)
		}
	})
	k.run("kubectl", "create", "secret", "generic", "kai", "--from-literal", podToken,
		"--from-literal", "KAI_CLUSTER_SECRET="+strings.TrimSpace(k.run("openssl", "rand", "-base64", "32")))
	return k
}

// TestKubernetesRollout takes a cluster of the release through upgrades by Helm alone, while clients keep one
// history. No step may leave two pods unavailable.
func TestKubernetesRollout(t *testing.T) {
	k := forChart(t)
	all := []string{"kai-0", "kai-1", "kai-2"}
	upgrade := func(values string) []string {
		return []string{"upgrade", "kai", ".", "--reuse-values", "--set", values}
	}
	fails := func(values, job, want string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "helm", upgrade(values)...)
		cmd.Dir = k.dir
		out, err := cmd.CombinedOutput()
		t.Logf("helm upgrade --set %s:\n%s", values, out)
		if log := k.jobLog(job); err == nil || !strings.Contains(log, want) {
			t.Fatalf("the upgrade must fail, and %s must say %q: %v\n%s", job, want, err, log)
		}
	}
	// strand leaves a pod Pending, because its volume is on a machine that takes no pods.
	strand := func(pod string) (release func()) {
		machine := k.run("kubectl", "get", "pod", pod, "-o", "jsonpath={.spec.nodeName}")
		k.run("kubectl", "cordon", machine)
		k.run("kubectl", "delete", "pod", pod)
		return func() { k.run("kubectl", "uncordon", machine) }
	}

	released := filepath.Join(t.TempDir(), "kai.tgz")
	k.run("git", "-C", "../..", "archive", "--prefix=kai/", "-o", released, rig.ReleasedBuild+":terraform/helm")
	k.run("helm", "install", "kai", released, "--set", "image=kai-try:released,"+smallPods)
	k.run("kubectl", "wait", "statefulset/kai", "--for=jsonpath={.status.availableReplicas}=3", "--timeout=4m")
	before := k.settle("the released chart runs the released image")
	l := k.load()
	k.watchAvailability()

	k.run("helm", upgrade("image=kai-try:1")...)
	k.mustBeCurrent()
	before = k.restarted(before, "an upgrade has applied an image", all...)

	uids := k.uids(all...)
	fails("settings.KAI_TLS_CERT_FILE=/etc/kai/tls/tls.crt", "kai-rollout", "KAI_TLS_KEY_FILE")
	k.run("helm", "rollback", "kai")
	if k.uids(all...) != uids {
		t.Fatal("settings that only a node can judge have stopped a pod")
	}

	uids = k.uids("kai-1", "kai-2")
	release := strand("kai-0")
	fails("settings.KAI_FLUSH_ALL=true,hookTimeoutSeconds=20", "kai-rollout", "kai-0: not scheduled")
	if k.uids("kai-1", "kai-2") != uids {
		t.Fatal("an upgrade has stopped a pod while another was down")
	}
	release()
	k.run("helm", upgrade("settings.KAI_FLUSH_ALL=true,hookTimeoutSeconds=300")...)
	k.mustBeCurrent()
	before = k.restarted(before, "the upgrade has continued after the pod's return", all...)

	fails(tooLargePod+",hookTimeoutSeconds=30", "kai-rollout", "kai-2: not scheduled")
	k.run("helm", "rollback", "kai")
	k.mustBeCurrent()
	k.restarted(before, "a rollback has repaired the pod that a change broke", "kai-2")

	k.run("helm", upgrade("replicas=4")...)
	k.settle("a fourth pod has its share")
	release = strand("kai-3")
	fails("replicas=3", "kai-scale-in", "(kai-3) holds")
	release()
	k.settle("the Pending pod was not removed")

	l.finish(t)
	l.verifyThrough(t, k.pods())
}

func (k *kubernetes) load() *load {
	k.t.Helper()
	service := k.run("kubectl", "get", "service", "kai", "-o", "jsonpath={.spec.clusterIP}") + ":11211"
	return (&cluster{&rig.Cluster{T: k.t, Loads: new(atomic.Int64)}}).loadAt(rig.Seed(k.t), service)
}

func (k *kubernetes) jobLog(job string) string {
	k.t.Helper()
	uid := k.run("kubectl", "get", "job", job, "-o", "jsonpath={.metadata.uid}")
	return k.run("kubectl", "logs", "-l", "controller-uid="+uid, "--all-containers", "--ignore-errors", "--tail=20")
}

// uids changes when one of the pods is replaced, or begins to stop.
func (k *kubernetes) uids(pods ...string) string {
	k.t.Helper()
	const fields = "jsonpath={.items[*].metadata.uid} {.items[*].metadata.deletionTimestamp}"
	return k.run("kubectl", append([]string{"get", "pods", "-o", fields}, pods...)...)
}

// mustBeCurrent does not wait: all pods are up to date and available when an upgrade returns.
func (k *kubernetes) mustBeCurrent() {
	k.t.Helper()
	const fields = "jsonpath={.spec.replicas} {.status.updatedReplicas} {.status.availableReplicas}"
	counts := strings.Fields(k.run("kubectl", "get", "statefulset", "kai", "-o", fields))
	if len(counts) != 3 || counts[1] != counts[0] || counts[2] != counts[0] {
		k.t.Fatalf("pods wanted, up to date and available: %q", counts)
	}
}

// watchAvailability fails the test if two pods are ever unavailable together.
func (k *kubernetes) watchAvailability() {
	k.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	cmd := exec.CommandContext(ctx, "kubectl", "get", "pods", "-l", podsOfKai, "--watch", "-o", "json")
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		k.t.Fatal(err)
	}
	type condition struct{ Type, Status string }
	done := make(chan struct{})
	go func() {
		defer close(done)
		down := map[string]bool{}
		for changes := json.NewDecoder(out); ; {
			var pod struct {
				Metadata struct {
					Name              string
					DeletionTimestamp *time.Time
				}
				Status struct{ Conditions []condition }
			}
			if err := changes.Decode(&pod); err != nil {
				if ctx.Err() == nil {
					k.t.Errorf("the watch of the pods has ended: %v", err)
				}
				return
			}
			down[pod.Metadata.Name] = true
			ready := slices.Contains(pod.Status.Conditions, condition{"Ready", "True"})
			if ready && pod.Metadata.DeletionTimestamp == nil {
				delete(down, pod.Metadata.Name)
			}
			if len(down) > 1 {
				k.t.Errorf("unavailable together: %v", down)
			}
		}
	}()
	k.t.Cleanup(func() {
		cancel()
		<-done
		_ = cmd.Wait() // it was killed
	})
}
