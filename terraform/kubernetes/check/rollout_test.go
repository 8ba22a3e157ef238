package check

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
)

func TestControllerStopsNoPod(t *testing.T) {
	set := load(t).set.Spec
	if set.UpdateStrategy.Type != appsv1.OnDeleteStatefulSetStrategyType {
		t.Error("a rolling update of parallel pods stops one while another is down")
	}
	if probe := set.Template.Spec.Containers[0].StartupProbe; probe.HTTPGet.Path != "/livez" {
		t.Errorf("the startup probe asks %s, which would kill a node during a long transfer", probe.HTTPGet.Path)
	}
}

// moment is what kubectl reports between two pauses of the rollout script.
type moment struct {
	set     string // strategy|generation|observed generation|replicas|available replicas
	pods    string // for each pod, its revision (old or new) and optionally :unready or :deleted
	refusal string // the reason for which the API refuses an eviction
	verdict string // shell code in place of kai settled in the pod kai-1
	evicts  string // the pod that the script must try to evict
}

// rollout runs the script through the moments with stand-ins for kubectl and sleep, and returns its output.
func rollout(t *testing.T, moments []moment, name ...string) (string, error) {
	t.Helper()
	dir := t.TempDir()
	files := map[string]string{
		"now":   "0",
		"sleep": "#!/bin/sh\necho $(($(cat now) + 1)) >now",
		"kubectl": `#!/bin/sh
			now=$(cat now)
			case "$*" in
			"-n shop get pods --selector app.kubernetes.io/name=$NAME "*) cat "pods$now";;
			"-n shop get statefulset $NAME "*) cat "set$now";;
			"-n shop create --raw"*) echo "$5" >>"evicted$now"; cat "refusal$now"; test ! -s "refusal$now";;
			"-n shop exec kai-"*" -- /kai settled -o json") [ "$4" != kai-1 ] || . "./verdict$now";;
			*) exit 1;;
			esac`,
	}
	for i, m := range moments {
		var pods string
		for n, pod := range strings.Fields(m.pods) {
			revision, state, _ := strings.Cut(pod, ":")
			pods += fmt.Sprintf("kai-%d|uid|%s|%s\n", n, revision,
				map[string]string{"": "True|", "unready": "False|", "deleted": "True|today"}[state])
		}
		files[fmt.Sprint("pods", i)], files[fmt.Sprint("set", i)] = pods, "shop|"+m.set+"|new"
		files[fmt.Sprint("refusal", i)], files[fmt.Sprint("evicted", i)] = m.refusal, ""
		files[fmt.Sprint("verdict", i)] = "true; " + m.verdict
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	script, _ := filepath.Abs("../rollout")
	cmd := exec.CommandContext(t.Context(), script, append(name, "-n", "shop")...)
	cmd.Dir, cmd.Env = dir, []string{"PATH=" + dir + ":/usr/bin:/bin", "NAME=" + append(name, "kai")[0]}
	out, err := cmd.CombinedOutput()
	for i, m := range moments {
		requests, _ := os.ReadFile(filepath.Join(dir, fmt.Sprint("evicted", i)))
		got := regexp.MustCompile(`/api/v1/namespaces/shop/pods/(.*)/eviction\n`).ReplaceAllString(string(requests), "$1")
		if got != m.evicts {
			t.Errorf("at %+v the script evicted %q:\n%s", m, got, out)
		}
	}
	return string(out), err
}

func TestRolloutStopsOnePodAtATime(t *testing.T) {
	const all, two = "OnDelete|2|2|3|3", "OnDelete|2|2|3|2"
	const wrongBucket = `echo '{"reason": "bucket"}'; exit 5`
	out, err := rollout(t, []moment{
		{set: "OnDelete|2|1|3|3", pods: "new new new"}, // the controller has not seen the change
		{set: two, pods: "old:unready old old"},
		{set: all, pods: "old old old", refusal: "Error from server (TooManyRequests)", evicts: "kai-2"},
		{set: all, pods: "old old old", evicts: "kai-2"},
		{set: all, pods: "old old old:deleted"}, // the set's status lags
		{set: all, pods: "old old"},
		{set: two, pods: "old old new:unready"},
		{set: two, pods: "old old new"}, // within minReadySeconds
		{set: all, pods: "old old new", verdict: "exit 5"},
		{set: all, pods: "old old new", verdict: "exit 1"}, // kubectl fails
		{set: all, pods: "old old new", verdict: wrongBucket, evicts: "kai-1"},
		{set: all, pods: "old new new", verdict: wrongBucket},
		{set: all, pods: "old new new", evicts: "kai-0"},
		{set: all, pods: "new new new"},
	})
	if err != nil || !strings.HasSuffix(out, "all 3 pods are up to date\n") || !strings.Contains(out, "for kai-0;") {
		t.Errorf("%v:\n%s", err, out)
	}
}

func TestRolloutReportsWhatItCannotDo(t *testing.T) {
	for want, m := range map[string]moment{
		"apply the current manifests": {set: "RollingUpdate|2|2|3|3", pods: "old old old"},
		"pods/exec":                   {set: "OnDelete|2|2|2|2", pods: "old old", verdict: "echo '(Forbidden)'; false"},
		"(Forbidden)":                 {set: "OnDelete|2|2|1|1", pods: "old", refusal: "(Forbidden)", evicts: "kai-0"},
	} {
		if out, err := rollout(t, []moment{m}); err == nil || !strings.Contains(out, want) {
			t.Errorf("%+v: %v:\n%s", m, err, out)
		}
	}
}

func TestRolloutOfANamedCluster(t *testing.T) {
	if out, err := rollout(t, []moment{{set: "OnDelete|2|2|1|1", pods: "new"}}, "sessions"); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
