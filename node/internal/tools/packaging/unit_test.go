package main

import (
	_ "embed"
	"errors"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

//go:embed debian/kai.service
var unit []byte

// unitValues returns the words of all assignments to a directive in the unit.
func unitValues(directive string) (words []string) {
	for _, m := range regexp.MustCompile(`(?m)^`+directive+`=(.*)$`).FindAllSubmatch(unit, -1) {
		words = append(words, strings.Fields(string(m[1]))...)
	}
	return words
}

func TestUnitRestartsAfterAPanic(t *testing.T) {
	if os.Getenv("PACKAGING_TEST_PANIC") != "" {
		panic("on purpose")
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = []string{"PACKAGING_TEST_PANIC=1"}
	var exit *exec.ExitError
	if err := child.Run(); !errors.As(err, &exit) {
		t.Fatalf("the child did not panic: %v", err)
	}
	for _, directive := range []string{"RestartPreventExitStatus", "SuccessExitStatus"} {
		if slices.Contains(unitValues(directive), strconv.Itoa(exit.ExitCode())) {
			t.Errorf("%s lists %d, the exit code of a panic", directive, exit.ExitCode())
		}
	}
	for directive, want := range map[string]string{"Restart": "on-failure", "StartLimitIntervalSec": "0"} {
		if got := unitValues(directive); !slices.Equal(got, []string{want}) {
			t.Errorf("%s is %q, want %s", directive, got, want)
		}
	}
}

func TestUnitReportsFailures(t *testing.T) {
	for directive, want := range map[string]string{"Type": "notify", "SyslogLevel": "err"} {
		if got := unitValues(directive); !slices.Equal(got, []string{want}) {
			t.Errorf("%s is %q, want %s", directive, got, want)
		}
	}
}

// A node that SIGHUP has stopped exits with 0, and Restart=on-failure would leave it down.
func TestUnitIgnoresHangup(t *testing.T) {
	argv := unitValues("ExecStart")
	wrapper := argv[:max(0, slices.Index(argv, "/usr/bin/kai"))]
	argv = slices.Concat(wrapper, []string{"/bin/sh", "-c", "kill -HUP $$"})
	if out, err := exec.CommandContext(t.Context(), argv[0], argv[1:]...).CombinedOutput(); err != nil {
		t.Errorf("%q: %v\n%s", argv, err, out)
	}
}
