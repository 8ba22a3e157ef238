//go:build linux

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

const (
	podsOfKai         = "app.kubernetes.io/name=kai"
	defaultPartitions = 1024
	podToken          = "KAI_ADMIN_TOKEN=token-of-the-test-pods"
)

// kubernetes is an installation named kai in the cluster that KUBECONFIG names.
type kubernetes struct {
	t     *testing.T
	dir   string // where commands run
	token string // the variable with the admin token
}

// TestKubernetes does to a StatefulSet what terraform/kubernetes/README.md says, while clients work through its service: nothing acknowledged is lost, and in the end all is where it should be.
func TestKubernetes(t *testing.T) {
	rig.Wanted(t)
	if os.Getenv("KAI_E2E_KUBERNETES") == "" {
		t.Skip("SKIPPED: make kubernetes runs this beside a Kubernetes of its own")
	}
	s := rig.Seed(t)
	k := &kubernetes{t: t, dir: t.TempDir(), token: podToken}
	if err := os.CopyFS(k.dir, os.DirFS("../../terraform/kubernetes")); err != nil {
		t.Fatal(err)
	}
	k.edit("settings.yaml", "KAI_REPLACE_AFTER: 15m", "KAI_REPLACE_AFTER: 20s")
	k.run("kubectl", "create", "secret", "generic", "kai", "--from-literal", podToken,
		"--from-literal", "KAI_CLUSTER_SECRET="+strings.TrimSpace(k.run("openssl", "rand", "-base64", "32")))
	k.apply("image", "kai:dev=kai-try:1")
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("---- Kubernetes\n%s", k.tell())
		}
	})
	k.run("timeout", "2m", "bash", "rollout")
	k.settle("three pods have founded a cluster")

	// kubectl run -i would miss what the pod prints before kubectl has attached, so the reply is read from its log.
	k.run("kubectl", "run", "try", "--image=kai-try-client:1", "--restart=Never", "--",
		"sh", "-c", `printf 'version\r\nquit\r\n' | nc kai 11211`)
	k.run("kubectl", "wait", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=1m", "pod/try")
	if out := k.run("kubectl", "logs", "try"); !strings.Contains(out, "VERSION") {
		t.Errorf("a client of the namespace heard %q", out)
	}
	k.run("kubectl", "delete", "pod", "try")
	service := k.run("kubectl", "get", "service", "kai", "-o", "jsonpath={.spec.clusterIP}") + ":11211"
	clients := &cluster{&rig.Cluster{T: t, Loads: new(atomic.Int64)}}
	l := clients.loadAt(s, service)

	k.apply("replicas", "kai=4")
	before := k.settle("a fourth pod has its share")
	zones := map[string]int{}
	for _, own := range before {
		zones[own.Zone] += own.Partitions
	}
	if want := map[string]int{"zone-0": defaultPartitions, "zone-1": defaultPartitions, "zone-2": defaultPartitions}; !maps.Equal(zones, want) {
		t.Errorf("zones hold %v, want %v", zones, want)
	}

	k.apply("image", "kai:dev=kai-try:2")
	k.run("timeout", "5m", "bash", "rollout")
	before = k.restarted(before, "a new version is everywhere", "kai-0", "kai-1", "kai-2", "kai-3")

	k.run("kubectl", "delete", "pod", "kai-1", "--force", "--grace-period=0")
	before = k.restarted(before, "a pod that was killed is back", "kai-1")

	k.run("kubectl", "delete", "pods", "-l", podsOfKai)
	before = k.restarted(before, "all pods are back at once, at other addresses", "kai-0", "kai-1", "kai-2", "kai-3")

	k.run("kubectl", "exec", "kai-0", "--", "/kai", "scale-in", "kai-nodes", "--replicas", "3")
	k.apply("replicas", "kai=3")
	k.run("kubectl", "wait", "--for=delete", "pod/kai-3", "--timeout=3m")
	k.run("kubectl", "delete", "pvc", "data-kai-3")
	k.settle("a fourth pod that was drained is gone")

	k.run("kubectl", "delete", "pvc", "data-kai-2", "--wait=false")
	k.run("kubectl", "delete", "pod", "kai-2")
	if now := k.settle("a pod whose volume was lost is a new node"); now["kai-2"].ID == before["kai-2"].ID {
		t.Error("kai-2 is the node that it was")
	}

	l.finish(t)
	l.verifyThrough(t, k.pods())
}

func (k *kubernetes) run(command string, args ...string) string {
	k.t.Helper()
	cmd := exec.CommandContext(k.t.Context(), command, args...)
	cmd.Dir = k.dir
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		k.t.Fatalf("%s %s: %v\n%s%s", command, strings.Join(args, " "), err, out, stderr.String())
	}
	return string(out)
}

func (k *kubernetes) edit(file, old, new string) {
	k.t.Helper()
	path := filepath.Join(k.dir, file)
	content, err := os.ReadFile(path)
	if err != nil || !strings.Contains(string(content), old) {
		k.t.Fatalf("%s does not say %s (%v)", file, old, err)
	}
	if err := os.WriteFile(path, []byte(strings.Replace(string(content), old, new, 1)), 0o600); err != nil {
		k.t.Fatal(err)
	}
}

// apply sets one thing of the kustomization, and has it done.
func (k *kubernetes) apply(what, value string) {
	k.t.Helper()
	k.run("kustomize", "edit", "set", what, value)
	k.run("kubectl", "apply", "-k", ".")
}

// pods are those of Kai that have an address and are not about to end.
func (k *kubernetes) pods() (nodes []*rig.Node) {
	k.t.Helper()
	var list struct {
		Items []struct {
			Metadata struct {
				Name              string
				DeletionTimestamp *time.Time
			}
			Status struct{ PodIP string }
		}
	}
	if err := json.Unmarshal([]byte(k.run("kubectl", "get", "pods", "-l", podsOfKai, "-o", "json")), &list); err != nil {
		k.t.Fatal(err)
	}
	for _, p := range list.Items {
		if p.Status.PodIP != "" && p.Metadata.DeletionTimestamp == nil {
			nodes = append(nodes, &rig.Node{Name: p.Metadata.Name, IP: p.Status.PodIP, Env: []string{k.token}})
		}
	}
	return nodes
}

// settle waits until as many pods as the set wants are ready, each holds something, and all together everything. It returns what each says of itself, by its name.
func (k *kubernetes) settle(what string) (shares map[string]rig.Share) {
	k.t.Helper()
	began := time.Now()
	var last map[string]rig.Share
	var since time.Time
	rig.Eventually(k.t, 4*rig.Slow, what, func() error {
		var set struct {
			Metadata struct{ Generation int }
			Spec     struct{ Replicas int }
			Status   struct{ ObservedGeneration, Replicas, ReadyReplicas int }
		}
		if err := json.Unmarshal([]byte(k.run("kubectl", "get", "statefulset", "kai", "-o", "json")), &set); err != nil {
			return err
		}
		if want := set.Spec.Replicas; set.Status.ObservedGeneration != set.Metadata.Generation || set.Status.Replicas != want || set.Status.ReadyReplicas != want {
			return fmt.Errorf("the set is %+v", set)
		}
		pods := k.pods()
		if len(pods) != set.Spec.Replicas {
			return errors.New("pods come or go")
		}
		shares = map[string]rig.Share{}
		for _, n := range pods {
			own, err := n.Own()
			if ready, why := n.Readyz(); err != nil || !ready || own.Partitions == 0 {
				return fmt.Errorf("%s holds %d partitions, and says %q: %v", n.Name, own.Partitions, why, err)
			}
			shares[n.Name] = own
		}
		if err := holdAll(pods, defaultPartitions); err != nil {
			return err
		}
		// Moves come in turns: between two of them nothing moves, either.
		if !maps.Equal(shares, last) {
			last, since = shares, time.Now()
		}
		if time.Since(since) < 3*time.Second {
			return errors.New("shares have just changed")
		}
		return nil
	})
	k.t.Logf("%s: after %.1f s", what, time.Since(began).Seconds())
	return shares
}

// restarted is settle, after which these pods must be the nodes that they were before, started again.
func (k *kubernetes) restarted(before map[string]rig.Share, what string, pods ...string) map[string]rig.Share {
	k.t.Helper()
	now := k.settle(what)
	for _, pod := range pods {
		if now[pod].ID != before[pod].ID || now[pod].Boot <= before[pod].Boot {
			k.t.Errorf("%s: %s was %+v, and is %+v", what, pod, before[pod], now[pod])
		}
	}
	return now
}

// tell is what somebody would look at first.
func (k *kubernetes) tell() string {
	var all strings.Builder
	for _, args := range [][]string{{"get", "pods,pvc,pv", "-o", "wide"}, {"get", "events", "--sort-by=.lastTimestamp"}, {"exec", "kai-0", "--", "/kai", "status"},
		{"logs", "-l", podsOfKai, "--tail=40", "--prefix"}} {
		out, err := exec.Command("kubectl", args...).CombinedOutput()
		fmt.Fprintf(&all, "%s\n%s%v\n", strings.Join(args, " "), out, err)
	}
	return all.String()
}
