package memcache

import (
	"context"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"kai/node/internal/testwait"
)

// starting is a Store that starts when the test says so.
type starting struct {
	started chan struct{}
	calls   atomic.Int32
}

func (s *starting) await(ctx context.Context) (waited, started bool) {
	s.calls.Add(1)
	select {
	case <-s.started:
	case <-ctx.Done():
	}
	return true, true
}

func (s *starting) isStarted() bool {
	select {
	case <-s.started:
		return true
	default:
		return false
	}
}

func startWaking(t *testing.T) (store *starting, addr string) {
	t.Helper()
	store = &starting{started: make(chan struct{})}
	o := permissive(newModel())
	o.AwaitStart, o.Upgraded = store.await, store.isStarted
	_, addr = start(t, o)
	return store, addr
}

func sendText(t *testing.T, w io.Writer, text string) {
	t.Helper()
	if _, err := io.WriteString(w, text); err != nil {
		t.Fatal(err)
	}
}

func TestCommandsWaitForTheStoreToStart(t *testing.T) {
	for request, reply := range map[string]string{
		"set k 0 0 1\r\nv\r\nget k\r\n": "STORED\r\nVALUE k 0 1\r\nv\r\nEND\r\n",
		"ma n N0 J7 v\r\n":              "VA 1\r\n7\r\n", // it needs the cluster version
		"flush_all\r\n":                 "OK\r\n",
	} {
		store, addr := startWaking(t)
		nc := dial(t, addr)
		sendText(t, nc, request)
		testwait.Until(t, "the command is held", func() bool { return store.calls.Load() == 1 })
		if got := talk(t, addr, "version\r\nstats\r\n"); !strings.HasPrefix(got, "VERSION") ||
			!strings.HasSuffix(got, "END\r\n") {
			t.Errorf("a health check got %q", got)
		}
		close(store.started)
		expect(t, nc, reply)
		sendText(t, nc, "get other\r\n")
		expect(t, nc, "END\r\n")
		if calls := store.calls.Load(); calls != 1 {
			t.Errorf("%q: the connection has asked %d times whether the Store has started, want 1", request, calls)
		}
	}
}

func TestAPipelineWaitsOnce(t *testing.T) {
	o, calls := permissive(newModel()), new(atomic.Int32)
	o.AwaitStart = func(context.Context) (waited, started bool) {
		calls.Add(1)
		return true, false
	}
	_, addr := start(t, o)
	nc := dial(t, addr)
	for want := range int32(2) {
		sendText(t, nc, strings.Repeat("get k\r\n", 200))
		expect(t, nc, strings.Repeat("END\r\n", 200))
		if got := calls.Load(); got != want+1 {
			t.Fatalf("%d pipelines have waited %d times", want+1, got)
		}
	}
}

func TestHeldCommandsOfAClientThatHasLeft(t *testing.T) {
	for _, c := range []struct{ request, reply, stored string }{
		{"set k 0 0 1\r\nv\r\n", lineLeft, "END\r\n"},
		{"flush_all\r\n", lineLeft, "END\r\n"},
		{"get k\r\n", "END\r\n", "END\r\n"},
		{"set k 0 0 1 noreply\r\nv\r\n", "", "VALUE k 0 1\r\nv\r\nEND\r\n"},
	} {
		store, addr := startWaking(t)
		nc := dial(t, addr)
		sendText(t, nc, c.request)
		if err := nc.CloseWrite(); err != nil {
			t.Fatal(err)
		}
		testwait.Until(t, "the command is held", func() bool { return store.calls.Load() == 1 })
		close(store.started)
		if got, err := io.ReadAll(nc); err != nil || string(got) != c.reply {
			t.Errorf("%q: got %q, %v; want %q", c.request, got, err, c.reply)
		}
		if got := talk(t, addr, "get k\r\n"); got != c.stored {
			t.Errorf("after %q: got %q, want %q", c.request, got, c.stored)
		}
	}
}
