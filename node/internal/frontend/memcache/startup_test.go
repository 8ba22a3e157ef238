package memcache

import (
	"context"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/test/testwait"
)

const lineLeft = notApplied + detailLeft + "\r\n"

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

func startWaking(t *testing.T) (store *starting, addr string) {
	t.Helper()
	store = &starting{started: make(chan struct{})}
	o := permissive(newModel())
	o.AwaitStart = store.await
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
		"ma n N0 J7 v\r\n":              "VA 1\r\n7\r\n",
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

func TestExptimeCountsFromTheEndOfTheHold(t *testing.T) {
	now := int64(1_800_000_000)
	c := newConn(NewServer(Options{
		Expiration: true, Now: func() time.Time { return time.Unix(now, 0) },
		AwaitStart: func(context.Context) (waited, started bool) {
			now += 20
			return true, true
		},
	}), nil)
	c.owner = &listening{ctx: t.Context()}
	if at, fault := c.expiryAt(5); at != 1_800_000_025 || fault != "" {
		t.Errorf("got %d, %q", at, fault)
	}
}

func TestNoExptimeIsConvertedByAnUncheckedClock(t *testing.T) {
	o := permissive(newModel())
	o.NowChecked = func() bool { return false }
	_, addr := start(t, o)
	if got := talk(t, addr, "set k 0 0 1\r\n1\r\n"); got != "STORED\r\n" {
		t.Fatalf("a set without an exptime got %q", got)
	}
	for _, request := range []string{
		"set k 0 60 1\r\n2", "set k 0 4000000000 1\r\n2", "touch k 60", "gat 60 k", "flush_all 1000000000",
		"ms k 1 T60\r\n2", "mg k T60", "mg k N60", "mg k R60", "md k I T60", "ma k T60",
		"set k 0 60 100000\r\n" + strings.Repeat("2", 100_000),
	} {
		if got := talk(t, addr, request+"\r\nget k\r\n"); got != lineUnchecked+"VALUE k 0 1\r\n1\r\nEND\r\n" {
			t.Errorf("%.30q: got %.200q", request, got)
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
		{"set k 0 60 40000\r\n" + strings.Repeat("v", 40_000) + "\r\n", lineLeft, "END\r\n"}, // several reads
		{"ms k 40000 T60\r\n" + strings.Repeat("v", 40_000) + "\r\n", lineLeft, "END\r\n"},
		{"flush_all\r\n", lineLeft, "END\r\n"},
		{"get k\r\n", "END\r\n", "END\r\n"},
		{"set k 0 0 1 noreply\r\nv\r\n", "", "VALUE k 0 1\r\nv\r\nEND\r\n"},
		{"mg k N60\r\n", "EN\r\n", "END\r\n"},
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
