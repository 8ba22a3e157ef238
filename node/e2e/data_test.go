//go:build linux

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// data runs a data command against a server and returns its output and exit code.
func data(t *testing.T, server, stdin string, args ...string) (stdout, stderr string, code int) {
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

func mustData(t *testing.T, server, stdin string, args ...string) string {
	t.Helper()
	stdout, stderr, code := data(t, server, stdin, args...)
	if code != 0 {
		t.Fatalf("kai %v: exit code %d: %s", args, code, stderr)
	}
	return stdout
}

func sameLines(t *testing.T, what, got, want string) {
	t.Helper()
	g, w := slices.Sorted(strings.Lines(got)), slices.Sorted(strings.Lines(want))
	for i := range max(len(g), len(w)) {
		if i >= len(g) || i >= len(w) || g[i] != w[i] {
			t.Fatalf("%s: %d lines, want %d; the first difference is %.200q, want %.200q",
				what, len(g), len(w), g[i:min(i+1, len(g))], w[i:min(i+1, len(w))])
		}
	}
}

// sampleRecords is an export with text, binary data, a large value, flags, and a key that needs base64.
func sampleRecords() string {
	var b strings.Builder
	for i := range 3000 {
		fmt.Fprintf(&b, `{"key":"user:%d","value":"héllo\r\nEND\r\n","flags":%d}`+"\n", i, i+1)
	}
	fmt.Fprintf(&b, `{"key":"large","value":"%s"}`+"\n", strings.Repeat("x", 900_000))
	return b.String() + `{"key":"empty","value":""}` + "\n" +
		`{"key":"100%+","value_base64":"AP8NCg==","flags":4294967295}` + "\n" +
		`{"key_base64":"YSBiCgD/","value":"odd key"}` + "\n"
}

var noQuorumAdvice = regexp.MustCompile(`restart (the|any) missing nodes.*, and see kai doctor\n$`)

func TestDataCommands(t *testing.T) {
	bucket := "file://" + t.TempDir()
	c := start(t, 3, "KAI_PARTITIONS=16", "KAI_EXPIRATION=true", "KAI_BACKUP_URL="+bucket)
	a, b := c.nodes[0].client(), c.nodes[1].client()

	mustData(t, a, "\x00from stdin\n", "set", "greeting", "--flags", "7")
	if got := mustData(t, b, "", "get", "greeting"); got != "\x00from stdin\n" {
		t.Errorf("get printed %q", got)
	}
	mustData(t, b, "", "delete", "greeting")
	mustData(t, b, "", "delete", "greeting")
	if _, stderr, code := data(t, a, "", "get", "greeting"); code != 1 || !strings.Contains(stderr, "not found") {
		t.Errorf("get of a deleted key: exit code %d: %s", code, stderr)
	}

	records := sampleRecords() + `{"key":"session","value":"v","expires":4000000000}` + "\n"
	_, stderr, code := data(t, a, "\n{oops}\n"+records, "import")
	if code != 1 || !strings.Contains(stderr, "line 2: ") {
		t.Errorf("import with a bad line: exit code %d: %s", code, stderr)
	}
	sameLines(t, "export", mustData(t, b, "", "export"), records)
	sameLines(t, "keys", mustData(t, b, "", "keys", "--prefix", "a "), `"a b\n\x00\xff"`+"\n")

	c.mustKai("backup", "create", "--url", bucket, "--admin", c.nodes[0].admin())
	c.nodes[2].kill()
	file := filepath.Join(t.TempDir(), "all.jsonl")
	mustData(t, b, "", "export", file)
	mustData(t, a, "", "import", file)
	sameLines(t, "export after a second import", mustData(t, a, "", "export"), records)

	mustData(t, a, "", "set", "temp:1", "v")
	if got := mustData(t, b, "", "delete", "--prefix", "temp:", "--yes"); got != "deleted 1 key\n" {
		t.Errorf("delete --prefix with a node down printed %q", got)
	}
	if got := strings.Count(mustData(t, a, "", "keys"), "\n"); got != strings.Count(records, "\n") {
		t.Errorf("keys with a node down printed %d lines", got)
	}

	c.nodes[1].kill()
	var commands sync.WaitGroup
	for _, args := range [][]string{
		{"get", "empty"}, {"set", "a", "b"}, {"delete", "a"}, {"keys"}, {"export", file},
		{"delete", "--prefix", "user:", "--yes"}, {"import", file, "--timeout", "5s"},
	} {
		commands.Go(func() {
			_, stderr, code := data(t, a, "", args...)
			if code != 3 || !noQuorumAdvice.MatchString(stderr) || strings.Contains(stderr, "upgrade") {
				t.Errorf("kai %v without a quorum: exit code %d: %s", args, code, stderr)
			}
		})
	}
	commands.Wait()
	kept, _ := os.ReadFile(file)
	sameLines(t, "the file after a failed export", string(kept), records)
	sameLines(t, "export of a snapshot", mustData(t, "", "", "export", "--snapshot", "latest", "--url", bucket), records)
}

func TestImportFromMemcached(t *testing.T) {
	c := start(t, 1, "KAI_PARTITIONS=16", "KAI_EXPIRATION=true")
	kai, source := c.nodes[0].client(), c.nodes[0].ip+":11311"
	memcached := exec.Command(needsTool(t, "memcached", "memcached"), "-l", source, "-U", "0", "-u", "root")
	memcached.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := memcached.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = memcached.Process.Kill(), memcached.Wait() })
	eventually(t, slow, "memcached serves", func() error {
		if _, stderr, code := data(t, source, "", "set", "session", "v", "--ttl", "1h"); code != 0 {
			return errors.New(stderr)
		}
		return nil
	})
	mustData(t, source, sampleRecords(), "import")
	session := mustData(t, source, "", "export", "--prefix", "session")
	if !strings.Contains(session, `"expires":`) {
		t.Fatalf("memcached exports %s", session)
	}

	mustData(t, kai, "", "import", "--from-memcached", source)
	sameLines(t, "export", mustData(t, kai, "", "export"), sampleRecords()+session)
	mustData(t, kai, "", "set", "empty", "newer")
	mustData(t, kai, "", "import", "--from-memcached", source, "--missing")
	if got := mustData(t, kai, "", "get", "empty"); got != "newer" {
		t.Errorf("--missing replaced a value with %q", got)
	}
}
