//go:build linux

package rig

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"
)

// Main runs a package's tests in the directory node/e2e. Unless KAI_E2E_BIN names a binary, it builds one first.
func Main(m *testing.M) int {
	if _, err := os.Stat("../../e2e"); err == nil && os.Chdir("../../e2e") != nil {
		fmt.Fprintln(os.Stderr, "e2e: cannot enter node/e2e")
		return 1
	}
	if os.Getenv("KAI_E2E") == "" || os.Getenv("KAI_E2E_BIN") != "" {
		return m.Run()
	}
	dir, err := os.MkdirTemp("", "kai-e2e-bin-")
	if err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
		return 1
	}
	defer func() { _ = os.RemoveAll(dir) }()
	bin := filepath.Join(dir, "kai")
	if out, err := exec.Command("go", "build", "-o", bin, "kai/node/cmd/kai").CombinedOutput(); err != nil {
		fmt.Fprintf(os.Stderr, "e2e: go build: %v\n%s", err, out)
		return 1
	}
	if err := os.Setenv("KAI_E2E_BIN", bin); err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
		return 1
	}
	return m.Run()
}

// Wanted skips the test unless end-to-end tests were asked for.
func Wanted(t *testing.T) {
	t.Helper()
	if os.Getenv("KAI_E2E") == "" {
		t.Skip("SKIPPED: end-to-end tests start real processes and take minutes; set KAI_E2E=1")
	}
}

// NeedsRoot skips the test for ordinary users.
func NeedsRoot(t *testing.T, why string) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skipf("SKIPPED: needs root to %s", why)
	}
}

// NeedsTool skips the test when a command is not installed, and returns its path.
func NeedsTool(t *testing.T, name, debian string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("SKIPPED: %s is not installed (apt-get install %s)", name, debian)
	}
	return path
}

// Seconds is how long faults go on; share divides it for tests that need less.
func Seconds(t *testing.T, share float64) time.Duration {
	t.Helper()
	s := 30.0
	if v := os.Getenv("KAI_E2E_SECONDS"); v != "" {
		f, err := strconv.ParseFloat(v, 64)
		if err != nil || f <= 0 {
			t.Fatalf("KAI_E2E_SECONDS=%q is not a number of seconds", v)
		}
		s = f
	}
	return time.Duration(s * share * float64(time.Second))
}

// Seed is what the test's randomness comes from; it is printed when the test fails.
func Seed(t *testing.T) uint64 {
	t.Helper()
	s := uint64(time.Now().UnixNano()) % 1_000_000
	if v := os.Getenv("KAI_E2E_SEED"); v != "" {
		n, err := strconv.ParseUint(v, 10, 64)
		if err != nil {
			t.Fatalf("KAI_E2E_SEED=%q is not a number", v)
		}
		s = n
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("again: KAI_E2E=1 KAI_E2E_SEED=%d go test ./node/e2e/... -count=1 -v -run '^%s$'", s, t.Name())
		}
	})
	return s
}
