package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestLintNew runs .dev/lint-new on a small repository. Its errcheck finds a fault in line 2 of every Go file.
func TestLintNew(t *testing.T) {
	script, err := filepath.Abs("../../.dev/lint-new")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("git is not installed")
	}
	repository, tools := t.TempDir(), t.TempDir()
	const errcheck = "#!/bin/sh\nfor f in \"$PWD\"/*.go; do echo \"$f:2:1: f()\"; done\nexit 1\n"
	if err := os.WriteFile(filepath.Join(tools, "errcheck"), []byte(errcheck), 0o755); err != nil {
		t.Fatal(err)
	}
	shell := func(commands string) (string, error) {
		cmd := exec.Command("bash", "-ec", "commit() { git add -A; git commit -qm change; }; "+commands)
		cmd.Dir = repository
		cmd.Env = []string{
			"PATH=" + tools + ":" + os.Getenv("PATH"), "lint=" + script,
			"GIT_AUTHOR_NAME=Kai", "GIT_COMMITTER_NAME=Kai", "EMAIL=kai@example.com",
		}
		out, err := cmd.CombinedOutput()
		return string(out), err
	}

	long := strings.Repeat("x", 121) + "\n"
	writeFiles(t, repository, map[string]string{"go.mod": "module m\n", "old.go": long, "moves.go": "y" + long})
	if out, err := shell(`git init -q; commit; git tag base; git mv moves.go moved.go; commit
		echo "$(seq -s ' ' 99)" >moved.go; commit; "$lint" base`); err != nil {
		t.Errorf("old files, one of them moved and rewritten: %v\n%s", err, out)
	}

	writeFiles(t, repository, map[string]string{
		"added.go":     "\t" + strings.Repeat("é", 116) + "\n\n\t" + strings.Repeat("x", 117) + "\n",
		"script":       "#!/bin/sh\n" + long,
		"table.md":     long,
		"tool/go.mod":  "module tool\n",
		"tool/main.go": "package main\n",
	})
	out, err := shell(`commit; git mv added.go new.go; commit; touch untracked.go; "$lint" base | sort
		exit "${PIPESTATUS[0]}"`)
	const want = `new.go:2: check this error or assign it to _: f()
new.go:3: longer than 120 columns
script:2: longer than 120 columns
tool/main.go:2: check this error or assign it to _: f()
untracked.go:2: check this error or assign it to _: f()
`
	if _, failed := errors.AsType[*exec.ExitError](err); !failed || out != want {
		t.Errorf("got %v:\n%swant a failure:\n%s", err, out, want)
	}
	if out, err := shell(`"$lint" 0123abc`); err == nil || !strings.Contains(out, "--unshallow") {
		t.Errorf("without the commit: %v\n%s", err, out)
	}
}
