package unixsocket

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"sync/atomic"
	"testing"

	"kai/node/internal/test/testwait"
)

// watched accepts on l until the test ends, and returns whether Watch has last reported a problem.
func watched(t *testing.T, l net.Listener) (unreachable *atomic.Bool) {
	unreachable = new(atomic.Bool)
	t.Cleanup(func() { _ = l.Close() })
	go Watch(t.Context(), l, func(err error) { unreachable.Store(err != nil) })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			_, _ = conn.Write([]byte("x"))
			_ = conn.Close()
		}
	}()
	return unreachable
}

func answers(path string) bool {
	conn, err := net.Dial("unix", path)
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }()
	n, _ := conn.Read(make([]byte, 1))
	return n == 1
}

func TestRemovedSocketIsBoundAgain(t *testing.T) {
	t.Chdir(t.TempDir())
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.Mkdir("run", 0o700))
	l, err := Listen("run/k", 0o660)
	must(err)
	unreachable := watched(t, l)
	must(os.RemoveAll("run"))
	testwait.Until(t, "the missing directory is reported", unreachable.Load)
	must(os.Mkdir("run", 0o700))
	testwait.Until(t, "the socket is back", func() bool { return !unreachable.Load() && answers("run/k") })
	if info, err := os.Stat("run/k"); err != nil || info.Mode() != fs.ModeSocket|0o660 {
		t.Errorf("the socket is %v (%v)", info, err)
	}
	must(l.Close())
	if _, err := os.Stat("run/k"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the socket outlives its listener: %v", err)
	}
}

func TestSocketOfAnotherProcessIsNotTaken(t *testing.T) {
	t.Chdir(t.TempDir())
	l, err := Listen("k", 0o600)
	if err = errors.Join(err, os.Remove("k")); err != nil {
		t.Fatal(err)
	}
	other, err := net.Listen("unix", "k")
	if err != nil {
		t.Fatal(err)
	}
	otherUnreachable := watched(t, other)
	testwait.Until(t, "the other socket is reported", watched(t, l).Load)
	if otherUnreachable.Load() {
		t.Error("the other socket was replaced")
	}
	if err := errors.Join(l.Close(), os.Remove("k")); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "a supervisor's socket is reported too", otherUnreachable.Load)
}
