//go:build linux

package e2e

import (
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

	"kai/node/internal/test/rig"
)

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
	a, b := c.Nodes[0].Client(), c.Nodes[1].Client()

	rig.MustRun(t, a, "\x00from stdin\n", "set", "greeting", "--flags", "7")
	if got := rig.MustRun(t, b, "", "get", "greeting"); got != "\x00from stdin\n" {
		t.Errorf("get printed %q", got)
	}
	rig.MustRun(t, b, "", "delete", "greeting")
	rig.MustRun(t, b, "", "delete", "greeting")
	if _, stderr, code := rig.Run(t, a, "", "get", "greeting"); code != 1 || !strings.Contains(stderr, "not found") {
		t.Errorf("get of a deleted key: exit code %d: %s", code, stderr)
	}

	records := sampleRecords() + `{"key":"session","value":"v","expires":4000000000}` + "\n"
	_, stderr, code := rig.Run(t, a, "\n{oops}\n"+records, "import")
	if code != 1 || !strings.Contains(stderr, "line 2: ") {
		t.Errorf("import with a bad line: exit code %d: %s", code, stderr)
	}
	sameLines(t, "export", rig.MustRun(t, b, "", "export"), records)
	sameLines(t, "keys", rig.MustRun(t, b, "", "keys", "--prefix", "a "), `"a b\n\x00\xff"`+"\n")

	c.MustKai("backup", "create", "--url", bucket, "--admin", c.Nodes[0].Admin())
	c.Nodes[2].Kill()
	file := filepath.Join(t.TempDir(), "all.jsonl")
	rig.MustRun(t, b, "", "export", file)
	rig.MustRun(t, a, "", "import", file)
	sameLines(t, "export after a second import", rig.MustRun(t, a, "", "export"), records)

	rig.MustRun(t, a, "", "set", "temp:1", "v")
	if got := rig.MustRun(t, b, "", "delete", "--prefix", "temp:", "--yes"); got != "deleted 1 key\n" {
		t.Errorf("delete --prefix with a node down printed %q", got)
	}
	if got := strings.Count(rig.MustRun(t, a, "", "keys"), "\n"); got != strings.Count(records, "\n") {
		t.Errorf("keys with a node down printed %d lines", got)
	}

	c.Nodes[1].Kill()
	var commands sync.WaitGroup
	for _, args := range [][]string{
		{"get", "empty"}, {"set", "a", "b"}, {"delete", "a"}, {"keys"}, {"export", file},
		{"delete", "--prefix", "user:", "--yes"}, {"import", file, "--timeout", "5s"},
	} {
		commands.Go(func() {
			_, stderr, code := rig.Run(t, a, "", args...)
			if code != 3 || !noQuorumAdvice.MatchString(stderr) || strings.Contains(stderr, "upgrade") {
				t.Errorf("kai %v without a quorum: exit code %d: %s", args, code, stderr)
			}
		})
	}
	commands.Wait()
	kept, _ := os.ReadFile(file)
	sameLines(t, "the file after a failed export", string(kept), records)
	sameLines(t, "export of a snapshot", rig.MustRun(t, "", "", "export", "--snapshot", "latest", "--url", bucket), records)
}

func TestImportFromMemcached(t *testing.T) {
	c := start(t, 1, "KAI_PARTITIONS=16", "KAI_EXPIRATION=true")
	kai, source := c.Nodes[0].Client(), c.Nodes[0].IP+":11311"
	memcached := exec.Command(rig.NeedsTool(t, "memcached", "memcached"), "-l", source, "-U", "0", "-u", "root")
	memcached.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := memcached.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = memcached.Process.Kill(), memcached.Wait() })
	rig.Eventually(t, rig.Slow, "memcached serves", func() error {
		if _, stderr, code := rig.Run(t, source, "", "set", "session", "v", "--ttl", "1h"); code != 0 {
			return errors.New(stderr)
		}
		return nil
	})
	rig.MustRun(t, source, sampleRecords(), "import")
	session := rig.MustRun(t, source, "", "export", "--prefix", "session")
	if !strings.Contains(session, `"expires":`) {
		t.Fatalf("memcached exports %s", session)
	}

	rig.MustRun(t, kai, "", "import", "--from-memcached", source)
	sameLines(t, "export", rig.MustRun(t, kai, "", "export"), sampleRecords()+session)
	rig.MustRun(t, kai, "", "set", "empty", "newer")
	rig.MustRun(t, kai, "", "import", "--from-memcached", source, "--missing")
	if got := rig.MustRun(t, kai, "", "get", "empty"); got != "newer" {
		t.Errorf("--missing replaced a value with %q", got)
	}
}
