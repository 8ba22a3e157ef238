//go:build linux

package e2e

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

// TestKubernetesArgo applies the chart in the order of Argo CD, which runs every hook at every sync, the first too.
func TestKubernetesArgo(t *testing.T) {
	k := forChart(t)
	all := []string{"kai-0", "kai-1", "kai-2"}
	mustSync := func(values string) {
		t.Helper()
		if err := k.sync(values); err != nil {
			t.Fatal(err)
		}
		k.mustBeCurrent()
	}

	mustSync("image=kai-try:released,hookImage=kai-try:1,replicas=4")
	before := k.settle("the first sync has installed a cluster")
	l := k.load()

	for _, request := range []string{
		"list pods", "get secrets", "delete pods/other", "patch statefulsets/kai", "get pods/other",
		"create pods/other --subresource=eviction", "create pods/kai-0 --subresource=exec",
	} {
		ask := "kubectl auth can-i --as=system:serviceaccount:default:kai-rollout " + request + " || true"
		if answer := k.run("sh", "-c", ask); answer != "no\n" {
			t.Errorf("may the rollout %s? %q", request, answer)
		}
	}

	mustSync("image=kai-try:1")
	before = k.restarted(before, "a sync has drained a pod and applied an image", all...)

	k.watchAvailability()
	if err := k.sync("image=kai-try:1,hookTimeoutSeconds=30," + tooLargePod); err == nil {
		t.Fatal("a sync that breaks a pod has succeeded")
	}
	mustSync("image=kai-try:1")
	k.restarted(before, "a sync has repaired the pod that the last one broke", "kai-2")

	l.finish(t)
	l.verifyThrough(t, k.pods())
}

// syncTask is an object of the chart, with its place in a sync.
type syncTask struct {
	file, kind, name, deletion string
	phase, wave, rank          int
}

// sync follows the rules of Argo CD's engine: it renders the chart without the cluster, and applies the objects by
// phase, wave and kind. It returns an error if a hook fails. Argo CD itself first waits until all pods have been ready,
// or until its sync timeout.
func (k *kubernetes) sync(values string) error {
	k.t.Helper()
	tasks := k.syncTasks(values)
	for _, task := range tasks {
		if strings.Contains(task.deletion, "before-hook-creation") {
			k.run("kubectl", "delete", "--ignore-not-found", "-f", task.file)
		}
		k.run("kubectl", "apply", "-f", task.file)
		if task.kind != "Job" {
			continue
		}
		var conditions string
		rig.Eventually(k.t, 5*rig.Slow, task.name+" ends", func() error {
			conditions = k.run("kubectl", "get", "job", task.name, "-o", "jsonpath={.status.conditions[*].type}")
			if !strings.Contains(conditions, "Complete") && !strings.Contains(conditions, "Failed") {
				return errors.New("it runs")
			}
			return nil
		})
		k.t.Logf("%s: %s", task.name, conditions)
		if strings.Contains(conditions, "Failed") {
			return fmt.Errorf("%s has failed:\n%s", task.name, k.jobLog(task.name))
		}
	}
	for _, task := range tasks {
		if strings.Contains(task.deletion, "hook-succeeded") {
			k.run("kubectl", "delete", "-f", task.file)
		}
	}
	return nil
}

func (k *kubernetes) syncTasks(values string) (tasks []syncTask) {
	k.t.Helper()
	phases := map[string]int{"PreSync": -1, "": 0, "Sync": 0}
	kinds := []string{
		"NetworkPolicy", "PodDisruptionBudget", "ServiceAccount", "ConfigMap", "Role", "RoleBinding", "Service",
		"StatefulSet", "Job",
	}
	const render = `set -o pipefail; helm template kai . --set "$0" | kubectl create --dry-run=client -o json -f -`
	dir := k.t.TempDir()
	objects := json.NewDecoder(strings.NewReader(k.run("bash", "-c", render, smallPods+","+values)))
	for objects.More() {
		var raw json.RawMessage
		var object struct {
			Kind     string
			Metadata struct {
				Name        string
				Annotations map[string]string
			}
		}
		file := filepath.Join(dir, strconv.Itoa(len(tasks))+".json")
		err := objects.Decode(&raw)
		if err = cmp.Or(err, json.Unmarshal(raw, &object), os.WriteFile(file, raw, 0o600)); err != nil {
			k.t.Fatal(err)
		}
		notes := object.Metadata.Annotations
		hook := cmp.Or(notes["argocd.argoproj.io/hook"], notes["helm.sh/hook"])
		phase, known := phases[hook]
		if !known || !slices.Contains(kinds, object.Kind) {
			k.t.Fatalf("this model of Argo CD lacks a rule for a %s with the hook %q", object.Kind, hook)
		}
		wave, _ := strconv.Atoi(notes["helm.sh/hook-weight"]) // 0 without a weight
		tasks = append(tasks, syncTask{
			file, object.Kind, object.Metadata.Name, notes["helm.sh/hook-delete-policy"],
			phase, wave, slices.Index(kinds, object.Kind),
		})
	}
	slices.SortStableFunc(tasks, func(a, b syncTask) int {
		return cmp.Or(a.phase-b.phase, a.wave-b.wave, a.rank-b.rank)
	})
	return tasks
}
