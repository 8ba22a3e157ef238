package main

import (
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/console"
)

func TestBundleFile(t *testing.T) {
	routes := map[string]func() any{"/api/health": func() any { return console.Health{Verdict: console.Unavailable} }}
	withoutStatus := serveHealth(t, console.Health{Verdict: console.Healthy})
	routes["/api/status"] = func() any { return console.Status{NodeID: "a", Nodes: []console.Node{{ID: "a"}}} }
	addr, path := serveJSON(t, routes), filepath.Join(t.TempDir(), "bundle.tar.gz")
	expect := func(addr, path string, want int, said string) string {
		t.Helper()
		code, out, errs := command(t, nil, nil, "doctor", "--admin", addr, "--bundle", path)
		if code != want || !strings.Contains(errs, said) {
			t.Fatalf("got %d, want %d and %q: %s", code, want, said, errs)
		}
		return out
	}
	expect(closedPort(t), path, exitNotReady, "no node answers")
	expect(withoutStatus, path, exitFailure, "was not written")
	expect(addr, path, exitOK, "from 1 of 1 node") // so the failures left no file
	expect(addr, path, exitUsage, "exists")
	expect(addr, filepath.Join(path+".d", "x"), exitUsage, "--bundle")
	if info, err := os.Stat(path); err != nil || info.Size() == 0 || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info, err)
	}
	archive, err := gzip.NewReader(strings.NewReader(expect(addr, "-", exitOK, "UNAVAILABLE")))
	if err == nil {
		_, err = io.Copy(io.Discard, archive)
	}
	if err != nil {
		t.Errorf("stdout holds more or less than the archive: %v", err)
	}
}
