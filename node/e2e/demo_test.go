//go:build linux

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"kai/node/internal/test/rig"
)

// demo is a running kai demo.
type demo struct {
	*exec.Cmd
	t           *testing.T
	tmp, output string
}

// startDemo starts kai demo among variables that would break its nodes, and waits for the guide.
func startDemo(t *testing.T) *demo {
	d := &demo{Cmd: exec.CommandContext(t.Context(), os.Getenv("KAI_E2E_BIN"), "demo"), t: t}
	d.tmp, d.output = filepath.Join(t.TempDir(), "a $path"), filepath.Join(t.TempDir(), "output")
	if err := os.Mkdir(d.tmp, 0o700); err != nil {
		t.Fatal(err)
	}
	out, err := os.Create(d.output)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = out.Close() }()
	d.Env = []string{"TMPDIR=" + d.tmp, "KAI_QUORUM=9", "KAI_ADMIN_TLS_CA_FILE=missing", "OTEL_TRACES_EXPORTER=typo"}
	d.Stdout, d.Stderr = out, out
	d.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := d.Start(); err != nil {
		t.Fatal(err)
	}
	d.await("Ctrl-C stops")
	return d
}

// await waits until the output contains text, and returns all of it.
func (d *demo) await(text string) (output string) {
	d.t.Helper()
	rig.Eventually(d.t, rig.Slow, "the demo prints "+text, func() error {
		content, err := os.ReadFile(d.output)
		if output = string(content); !strings.Contains(output, text) {
			return fmt.Errorf("%v:\n%s", err, output)
		}
		return nil
	})
	return output
}

// stop signals the demo's process group, as a terminal does, and expects that no node and no file remains.
func (d *demo) stop(signal syscall.Signal) error {
	d.t.Helper()
	nodes := regexp.MustCompile(`  process (\d+)`).FindAllStringSubmatch(d.await(""), -1)
	if err := syscall.Kill(-d.Process.Pid, signal); err != nil || len(nodes) != 3 {
		d.t.Fatalf("%d nodes: %v", len(nodes), err)
	}
	result := d.Wait()
	rig.Eventually(d.t, rig.Slow, "nothing is left", func() error {
		for _, n := range nodes {
			if args, _ := os.ReadFile("/proc/" + n[1] + "/cmdline"); strings.Contains(string(args), "demo") {
				return fmt.Errorf("process %s is running", n[1])
			}
		}
		if left, err := os.ReadDir(d.tmp); err != nil || len(left) > 0 {
			return fmt.Errorf("files %v: %v", left, err)
		}
		return nil
	})
	return result
}

// TestDemo runs the commands that the demo prints, and stops it with Ctrl-C.
func TestDemo(t *testing.T) {
	rig.Wanted(t)
	t.Parallel()
	d := startDemo(t)
	guide := d.await("")
	shell := func(script string) (string, error) {
		cmd := exec.CommandContext(t.Context(), "/bin/sh", "-ec", script)
		cmd.Env = d.Env
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	_, script, _ := strings.Cut(guide, "another terminal:")
	script, _, _ = strings.Cut(script, "Ctrl-C")
	if out, err := shell(script); err != nil || !strings.Contains(out, "hello") || !strings.Contains(out, "node-2") {
		t.Fatalf("%v:\n%s\n%s", err, script, out)
	}
	d.await("node-3 has stopped")
	server := regexp.MustCompile(`node-1  memcache (127\.0\.0\.1:\d+)`).FindStringSubmatch(guide)[1]
	rig.Eventually(t, rig.Slow, "two nodes serve the sample data", func() error {
		out, err := shell("env -i " + strconv.Quote(d.Path) + " get user:1 --server " + server)
		if !strings.Contains(out, `"id":1,`) {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
	if err := d.stop(syscall.SIGINT); err != nil {
		t.Errorf("%v:\n%s", err, d.await(""))
	}
}

func TestDemoKilled(t *testing.T) {
	rig.Wanted(t)
	t.Parallel()
	if err := startDemo(t).stop(syscall.SIGKILL); err == nil {
		t.Error("the demo exited by itself")
	}
}
