//go:build linux

package rig

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"kai/node/console"
)

// Kai runs the command line, and returns what it prints.
func (c *Cluster) Kai(args ...string) (string, error) {
	out, err := exec.Command(os.Getenv("KAI_E2E_BIN"), args...).CombinedOutput()
	return string(out), err
}

// MustKai is Kai, and ends the test if the command fails.
func (c *Cluster) MustKai(args ...string) string {
	c.T.Helper()
	out, err := c.Kai(args...)
	if err != nil {
		c.T.Fatalf("kai %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	c.T.Logf("kai %s ...: %s", strings.Join(args[:2], " "), strings.TrimSpace(out))
	return out
}

// Run runs a data command against a server and returns its output and exit code.
func Run(t *testing.T, server, stdin string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	if server != "" {
		args = append(args, "--server", server)
	}
	var out, errs bytes.Buffer
	cmd := exec.Command(os.Getenv("KAI_E2E_BIN"), args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &out, &errs
	if err := cmd.Run(); err != nil && !errors.As(err, new(*exec.ExitError)) {
		t.Fatal(err)
	}
	return out.String(), errs.String(), cmd.ProcessState.ExitCode()
}

// MustRun is Run, and ends the test if the command fails.
func MustRun(t *testing.T, server, stdin string, args ...string) string {
	t.Helper()
	stdout, stderr, code := Run(t, server, stdin, args...)
	if code != 0 {
		t.Fatalf("kai %v: exit code %d: %s", args, code, stderr)
	}
	return stdout
}

// FindingOf returns doctor's finding with that ID, or the zero Finding.
func FindingOf(h console.Health, id string) console.Finding {
	if i := slices.IndexFunc(h.Findings, func(f console.Finding) bool { return f.ID == id }); i >= 0 {
		return h.Findings[i]
	}
	return console.Finding{}
}

// Check ends the test if err is not nil.
func (c *Cluster) Check(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

// RunQuietly runs a program. Its output appears only in the error.
func RunQuietly(name string, args ...string) error {
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, out)
	}
	return nil
}
