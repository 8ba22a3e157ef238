package memcache

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"

	"kai/node/internal/test/testwait"
)

func listenUnix(t *testing.T) *net.UnixListener {
	t.Chdir(t.TempDir())
	ln, err := net.ListenUnix("unix", &net.UnixAddr{Name: "k.sock"})
	if err != nil {
		t.Fatal(err)
	}
	return ln
}

// sendUnix sends a request, and closes the sending half. The result reads all replies.
func sendUnix(t *testing.T, request string) (replies func() string) {
	nc, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: "k.sock"})
	if err != nil {
		t.Fatal(err)
	}
	sendText(t, nc, request)
	if err := nc.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	return func() string {
		all, err := io.ReadAll(nc)
		if err = errors.Join(err, nc.Close()); err != nil {
			t.Fatal(err)
		}
		return string(all)
	}
}

// Clients that have left while a supervisor held their connections must not overwrite newer values.
func TestUnixClientThatLeftBeforeTheStart(t *testing.T) {
	for _, queued := range []int{0, 3} {
		ln, o := listenUnix(t), permissive(newModel())
		o.AwaitStart = func(context.Context) (waited, started bool) { return false, true }
		var early []func() string
		for range queued {
			early = append(early, sendUnix(t, setLine("k", "old")))
		}
		ctx, stop := context.WithCancel(t.Context())
		s, done := NewServer(o), make(chan error)
		watched := &watchedListener{UnixListener: ln, accepting: make(chan struct{}, 16)}
		go func() { done <- s.Serve(ctx, watched) }()
		<-watched.accepting
		for _, replies := range early {
			if got := replies(); got != lineLeft {
				t.Errorf("a queued client gets %q", got)
			}
		}
		testwait.Until(t, "the queued clients are gone", func() bool { return s.Connections() == 0 })
		got := sendUnix(t, "add k 0 0 1\r\nv\r\nstats conns\r\n")()
		if !strings.HasPrefix(got, lineStored) || !strings.Contains(got, ":addr unix:k.sock\r\n") {
			t.Errorf("after %d queued clients, the next gets %q", queued, got)
		}
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

type watchedListener struct {
	*net.UnixListener
	accepting chan struct{}
}

func (l *watchedListener) Accept() (net.Conn, error) {
	l.accepting <- struct{}{}
	return l.UnixListener.Accept()
}

func TestStopReadsTheQueueOfAUnixSocket(t *testing.T) {
	ln, m := listenUnix(t), newModel()
	var clients []func() string
	for _, key := range []string{"a", "b", "c"} {
		clients = append(clients, sendUnix(t, "set "+key+" 0 0 1 noreply\r\nv\r\n"))
	}
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if err := NewServer(permissive(m)).Serve(ctx, ln); err != nil {
		t.Fatal(err)
	}
	for _, replies := range clients {
		replies()
	}
	if got := play(NewServer(permissive(m)), []byte("get a b c\r\n"), 1<<20); strings.Count(got, "VALUE") != 3 {
		t.Errorf("got %q", got)
	}
}

// libmemcached skips its SASL login on a Unix socket. The log names that cause, also where a login is optional.
func TestLogNamesTheLoginThatAUnixClientSkips(t *testing.T) {
	anonymous := requests(setFrame(opSet, "k", "v"))
	for name, c := range map[string]struct {
		optional, named bool
		request         string
	}{
		"required":      {request: anonymous, named: true},
		"optional":      {request: anonymous, optional: true, named: true},
		"a text client": {request: "get k\r\n"},
		"a login":       {request: requests(plain("\x00cart\x00pw")) + anonymous, optional: true},
	} {
		var log strings.Builder
		ln, o := listenUnix(t), guarded(t, newModel())
		o.Security.AuthOptional, o.Logger = c.optional, slog.New(slog.NewTextHandler(&log, nil))
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- NewServer(o).Serve(ctx, ln) }()
		sendUnix(t, c.request)()
		stop()
		if err := <-done; err != nil || strings.Contains(log.String(), "libmemcached") != c.named {
			t.Errorf("%s: %v; the log says: %s", name, err, &log)
		}
	}
}
