package unixsocket

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"
)

func TestPath(t *testing.T) {
	for addr, want := range map[string]string{
		"unix:/run/k": "/run/k", "unix:///run/k": "/run/k", "/run/k": "/run/k", "./k": "./k", "unix:run/k": "run/k",
		"unix:11211": "", "unix": "", "host:1": "", "10.0.0.0/8": "", "http://host/": "", "//host": "", "": "",
	} {
		if got, ok := Path(addr); ok != (want != "") || ok && got != want {
			t.Errorf("%q has the path %q (%t), want %q", addr, got, ok, want)
		}
	}
}

func TestListenReplacesOnlyAStaleSocket(t *testing.T) {
	t.Chdir(t.TempDir())
	refused := func(path, why string) {
		t.Helper()
		before, _ := os.Lstat(path)
		if _, err := Listen(path, 0o600); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%s: got %v, want %q", path, err, why)
		}
		if after, _ := os.Lstat(path); before != nil && !os.SameFile(before, after) {
			t.Errorf("%s was replaced", path)
		}
	}
	live, err := Listen("k.sock", 0o666)
	if err != nil {
		t.Fatal(err)
	}
	refused("k.sock", "another process listens")
	crashed := live.(*listener).socket
	crashed.SetUnlinkOnClose(false)
	if err := crashed.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("k.sock", "link"); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile("file", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	refused("link", "is not a socket")
	refused("file", "is not a socket")
	refused("missing/k.sock", "an existing directory")
	next, err := Listen("k.sock", 0o660)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = next.Close() }()
	if info, err := os.Stat("k.sock"); err != nil || info.Mode() != fs.ModeSocket|0o660 {
		t.Errorf("the socket is %v (%v)", info, err)
	}
}

func TestCloseRemovesOnlyItsOwnSocket(t *testing.T) {
	t.Chdir(t.TempDir())
	old, err := Listen("k.sock", 0o600)
	if err = errors.Join(err, os.Remove("k.sock")); err != nil {
		t.Fatal(err)
	}
	next, err := Listen("k.sock", 0o600)
	if err = errors.Join(err, old.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat("k.sock"); err != nil {
		t.Errorf("the old listener has removed its successor's socket: %v", err)
	}
	if err := next.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat("k.sock"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the socket outlives its listener: %v", err)
	}
}
