package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		name = filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// TestWatch runs the real go test on packages that pass, skip, fail, exit early and do not compile.
func TestWatch(t *testing.T) {
	const header = "package p\nimport (\"os\"; \"testing\")\nvar _ = os.Exit\n"
	module, resultsDir := t.TempDir(), t.TempDir()
	writeFiles(t, module, map[string]string{
		"go.mod": "module m\n",
		"good/a_test.go": header + `func TestPass(t *testing.T) { t.Log("chatter") }
			func TestPart(t *testing.T) { t.Run("s3", func(t *testing.T) { t.Skip("needs root") }) }
			func TestSkip(t *testing.T) { t.Log("first"); t.Skip("SKIPPED: needs root") }`,
		"bad/a_test.go": header + `func TestFail(t *testing.T) { t.Error("wrong answer") }
			func TestExit(t *testing.T) { t.Log("last words"); os.Exit(3) }`,
		"broken/a_test.go": header + "var _ = nowhere",
	})
	goTest := func(args ...string) (output string, err error) {
		command := append([]string{"go", "test", "-C", module, "-json", "-vet=off"}, args...)
		err = watch(command, resultsDir, func(text string) { output += text })
		return output, err
	}

	output, err := goTest("./...")
	if err == nil || strings.Contains(output, "chatter") {
		t.Errorf("got %v, want an error and no output of a passing test:\n%s", err, output)
	}
	for _, want := range []string{
		"ok  \tm/good", "wrong answer", "--- FAIL: TestFail", "UNFINISHED: TestExit", "last words",
		"undefined: nowhere", "\n   2 skipped: needs root\n2 passed, 1 failed, 2 skipped\n",
	} {
		if !strings.Contains(output, want) {
			t.Errorf("%q is missing from:\n%s", want, output)
		}
	}
	if output, err := goTest("-v", "./good"); err != nil || !strings.Contains(output, "chatter") {
		t.Errorf("with -v: %v\n%s", err, output)
	}

	results, err := loadResults(resultsDir)
	results = slices.DeleteFunc(results, func(r event) bool { return r.test != test{"m/good", "TestSkip"} })
	if err != nil || len(results) != 2 || results[0].Action != "skip" || results[0].reason() != "needs root" {
		t.Errorf("recorded %+v, %v; want the skip of each run", results, err)
	}
}

func TestAuditNeedsResults(t *testing.T) {
	if _, err := loadResults(t.TempDir()); err == nil {
		t.Error("an empty directory has results")
	}
}
