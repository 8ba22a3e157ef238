package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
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
	const alone = "make bin/testrun\nmake fleet SEED=7 FOR=20m\ntestrun audit fleet\n"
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
	out, err = shell("DRY_RUN=1 .ci/full && ! grep -v '^go env' calls")
	if err != nil || !strings.Contains(out, "=== make infra\n") {
		t.Errorf("a dry run must print the steps and run none: %v\n%s", err, out)
	}

	out, err = shell("SEED=7 FAIL='make fleet SEED=7 FOR=20m' .ci/full")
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
