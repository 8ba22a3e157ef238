package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

const root = "../.."

func TestTheListNamesRealTestsAndShards(t *testing.T) {
	p, err := loadPlan(os.DirFS(root))
	if err != nil {
		t.Fatal(err)
	}
	for _, problem := range p.stale("no target", nil) {
		t.Errorf("%s: %s", listPath, problem)
	}
}

// TestShards runs a copy of .ci/full in which every program is a stub that records its arguments.
func TestShards(t *testing.T) {
	p, err := loadPlan(os.DirFS(root))
	if err != nil {
		t.Fatal(err)
	}
	const stub = `#!/bin/sh
		call="${0##*/} $*$SHARD$MAKEFLAGS"
		echo "$call" >>calls
		[ "$call" != "$FAIL" ]`
	files := map[string]string{"stubs/id": "#!/bin/sh\necho 0"}
	for _, name := range []string{
		"stubs/make", "stubs/go", "stubs/apt-get", "stubs/flake8", "bin/testrun", ".dev/with-docker", ".dev/prove-test",
	} {
		files[name] = stub
	}
	for _, name := range []string{fullPath, ".ci/steps.sh"} {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		files[name] = string(text)
	}
	dir := t.TempDir()
	writeFiles(t, dir, files)
	shell := func(commands string) (string, error) {
		cmd := exec.Command("bash", "-c", "chmod -R +x .; : >calls; "+commands)
		cmd.Dir = dir
		cmd.Env = []string{"PATH=" + filepath.Join(dir, "stubs") + ":" + os.Getenv("PATH")}
		out, err := cmd.CombinedOutput()
		return string(out), err
	}

	if out, err := shell(".ci/full --list"); err != nil || !slices.Equal(strings.Fields(out), p.shards) {
		t.Errorf("the script lists %q (%v), and the audit knows %q", out, err, p.shards)
	}
	if out, err := shell(".ci/full fleet nightly"); err == nil || strings.Contains(out, "===") {
		t.Errorf("an unknown shard must stop everything: %v\n%s", err, out)
	}
	const alone = "make bin/testrun\nmake stories SIMULATORS=./node/internal/test/fleet\n" +
		"make fleet SEED=7 FOR=5m\ntestrun audit fleet\n"
	out, err := shell("SEED=7 SHARD=fleet MAKEFLAGS=SHARD=fleet .ci/full fleet >/dev/null && grep -v ^go calls")
	if err != nil || out != alone {
		t.Errorf("one shard: got %v and\n%swant\n%s", err, out, alone)
	}
	out, err = shell("date() { echo $((3 * 86400)); }; export -f date; DRY_RUN=1 .ci/full")
	for _, search := range []string{"sim", "fleet", "trials"} {
		if !strings.Contains(out, "=== make "+search+" SEED=300000 ") {
			t.Errorf("three days after the epoch, make %s must begin at the seed 300000: %v\n%s", search, err, out)
		}
	}
	if want := "KAI_E2E_SAMPLE=20 KAI_E2E_SEED=300000 "; !strings.Contains(out, want) {
		t.Errorf("the sample of disk faults must print its seed, as in %q:\n%s", want, out)
	}
	nightly, err := shell(".ci/full --list-nightly")
	if ran := submatches(`====== Shard (\S+)`, out); err != nil || !slices.Equal(ran, strings.Fields(nightly)) ||
		!slices.Contains(ran, "disk") || slices.Contains(ran, "disk-all") {
		t.Errorf("without arguments the script runs %q, and the nightly shards are %q: %v", ran, nightly, err)
	}
	out, err = shell("DRY_RUN=1 .ci/full --release && ! grep -v '^go env' calls")
	if err != nil || !strings.Contains(out, "=== make infra\n") {
		t.Errorf("a dry run must print the steps and run none: %v\n%s", err, out)
	}
	for _, steps := range strings.Split(out, "====== Shard ")[1:] {
		if took, limit := timeLimits(t, steps), workflowLimit(t)-compileTime; took > limit {
			t.Errorf("a shard may take %v, but the workflow leaves it %v: %s", took, limit, steps)
		}
	}

	out, err = shell("SEED=7 FAIL='make fleet SEED=7 FOR=5m' .ci/full --release")
	if err == nil {
		t.Error("a failed step does not fail the script")
	}
	for _, shard := range p.shards {
		result := "ok"
		if shard == "fleet" {
			result = "FAIL"
		}
		line := regexp.MustCompile(`(?m)^` + result + ` +\d+ min +\d+ s  ` + shard + `$`)
		if !line.MatchString(out) || !strings.Contains(out, "=== bin/testrun audit "+shard+"\n") {
			t.Errorf("shard %s lacks its audit or the result %s:\n%s", shard, result, out)
		}
	}
}

// compileTime is reserved for a shard's tools and builds, because a workflow starts with empty caches.
const compileTime = 30 * time.Minute

// submatches returns the first group of each match.
func submatches(pattern, text string) (found []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, m[1])
	}
	return found
}

// workflowLimit returns the time after which the workflow ends a shard.
func workflowLimit(t *testing.T) time.Duration {
	workflow, err := os.ReadFile(filepath.Join(root, ".github/workflows/ci.yml"))
	minutes := submatches(`(?s)\n  full:\n.*?timeout-minutes: (\d+)`, string(workflow))
	if len(minutes) != 1 {
		t.Fatalf("the workflow has no time limit for a shard: %v", err)
	}
	return duration(t, minutes[0]+"m")
}

// timeLimits adds up the durations that the steps of a dry run name. Its background steps run beside the others.
func timeLimits(t *testing.T, dryRun string) (longest time.Duration) {
	for lane := range strings.SplitSeq(dryRun, "=== waiting for the background steps") {
		var sum time.Duration
		for _, limit := range submatches(`(?m)^=== ok after .*(?:-timeout |FOR=)(\S+)`, lane) {
			sum += duration(t, limit)
		}
		longest = max(longest, sum)
	}
	return longest
}

func duration(t *testing.T, text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil || d <= 0 {
		t.Fatalf("%q is no time limit: %v", text, err)
	}
	return d
}
