package main

import (
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// seccompFilters returns the number of filters that a child of this process has.
func seccompFilters(t *testing.T) int {
	status, err := exec.Command("cat", "/proc/self/status").Output()
	if err != nil {
		t.Fatal(err)
	}
	count := regexp.MustCompile(`Seccomp_filters:\s+(\d+)`).FindSubmatch(status)
	if count == nil {
		t.Skip("SKIPPED: this kernel does not count seccomp filters")
	}
	n, _ := strconv.Atoi(string(count[1]))
	return n
}

// Filters cannot be removed, so the test runs in a process of its own. It counts them instead of timing them.
func TestMakeDear(t *testing.T) {
	if os.Getenv("KAIBENCH_DEAR") == "" {
		cmd := exec.Command(os.Args[0], "-test.run", "^TestMakeDear$", "-test.v")
		cmd.Env = append(os.Environ(), "KAIBENCH_DEAR=1")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if strings.Contains(string(out), "SKIPPED") {
			t.Skip(string(out))
		}
		return
	}
	before := seccompFilters(t)
	added := func() int { return seccompFilters(t) - before }
	took, err := addFilters(3*time.Microsecond, func() time.Duration { return time.Duration(added()) * time.Microsecond })
	if err != nil && added() == 0 {
		t.Skip("SKIPPED: this sandbox forbids seccomp filters:", err)
	}
	if err != nil || took != 3*time.Microsecond || added() != 3 {
		t.Errorf("a child inherits %d filters, want 3; took %v, error %v", added(), took, err)
	}
}
