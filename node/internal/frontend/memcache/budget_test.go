package memcache

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/internal/test/testwait"
	"kai/node/record"
)

func setOf(key string, size int) string {
	return fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, size, strings.Repeat("v", size))
}

// hooked passes each group to a function after the model has executed it.
type hooked struct {
	*model
	after func(ops []record.Op, results []record.Result)
}

func (h hooked) Open(c session.Client) session.Session {
	return hookedSession{h.model.Open(c), h.after}
}

type hookedSession struct {
	session.Session
	after func(ops []record.Op, results []record.Result)
}

func (s hookedSession) Execute(ops []record.Op, results []record.Result) time.Duration {
	took := s.Session.Execute(ops, results)
	s.after(ops, results)
	return took
}

func TestPipelinesShareOneLargeBuffer(t *testing.T) {
	const clients, sets, size = 8, 10, 300_000
	var holding atomic.Int32
	store := hooked{newModel(), func([]record.Op, []record.Result) {
		if holding.Add(1) > 1 {
			t.Error("two connections hold a large value, but the budget has one buffer")
		}
		time.Sleep(time.Millisecond) // a slow Store
		holding.Add(-1)
	}}
	s, addr := start(t, Options{Store: store, BufferBytes: 1})
	var all sync.WaitGroup
	for i := range clients {
		nc := dial(t, addr)
		nc.SetDeadline(time.Now().Add(time.Minute))
		all.Go(func() {
			io.WriteString(nc, strings.Repeat(setOf(fmt.Sprint("k", i), size), sets))
			want := strings.Repeat("STORED\r\n", sets)
			got := make([]byte, len(want))
			if _, err := io.ReadFull(nc, got); err != nil || string(got) != want {
				t.Errorf("client %d got %q: %v", i, got, err)
			}
			nc.Close()
		})
	}
	all.Wait()
	testwait.Until(t, "all buffers are returned", func() bool { bytes, _ := s.Buffers(); return bytes == 0 })
}

func TestStalledClientLosesItsBufferToAWaitingOne(t *testing.T) {
	s := NewServer(Options{Store: newModel(), BufferBytes: 1})
	s.large.evictAfter = 0
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() { s.Serve(t.Context(), ln) })
	t.Cleanup(serving.Wait)
	stalled, other := dial(t, ln.Addr().String()), dial(t, ln.Addr().String())
	io.WriteString(stalled, setOf("a", 100_000)[:50_000])
	testwait.Until(t, "the buffer is taken", func() bool { bytes, _ := s.Buffers(); return bytes > 0 })

	io.WriteString(other, setOf("small", 100))
	expect(t, other, "STORED\r\n")
	wantRefusals(t, s, nil)

	io.WriteString(other, setOf("b", 100_000))
	expect(t, other, "STORED\r\n")
	expect(t, stalled, lineEvicted)
	wantRefusals(t, s, map[string]uint64{"client_stalled": 1})
}

func TestDeferredGetsAreExecutedAgain(t *testing.T) {
	store := hooked{newModel(), func(ops []record.Op, results []record.Result) {
		for i := 1; i < len(ops) && ops[0].Kind == record.Get; i++ {
			results[i] = record.Deferred.Result()
		}
	}}
	_, addr := start(t, Options{Store: store})
	talk(t, addr, setOf("a", 1)+setOf("b", 2))
	got := talk(t, addr, "get a missing b\r\nget b\r\n")
	if want := "VALUE a 0 1\r\nv\r\nVALUE b 0 2\r\nvv\r\nEND\r\nVALUE b 0 2\r\nvv\r\nEND\r\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestOverloadIsCounted(t *testing.T) {
	store := hooked{newModel(), func(_ []record.Op, results []record.Result) {
		for i := range results {
			results[i] = record.Overloaded.Result()
		}
	}}
	s, addr := start(t, Options{Store: store})
	if got := talk(t, addr, setOf("a", 1)+setOf("b", 1)); got != lineOverloaded+lineOverloaded {
		t.Errorf("got %q", got)
	}
	wantRefusals(t, s, map[string]uint64{"overloaded": 2})
}

// overloaded refuses the first groups after a long wait.
type overloaded struct {
	*model
	refusals int
}

func (o overloaded) Open(c session.Client) session.Session {
	return &overloadedSession{o.model.Open(c), o.refusals}
}

type overloadedSession struct {
	session.Session
	refusals int
}

func (s *overloadedSession) Execute(ops []record.Op, results []record.Result) time.Duration {
	if s.refusals--; s.refusals < 0 {
		return s.Session.Execute(ops, results)
	}
	for i := range results {
		results[i] = record.Overloaded.Result()
	}
	return 2 * retryFor
}

func TestNoreplyIsNotDroppedForWaiting(t *testing.T) {
	s, addr := start(t, Options{Store: overloaded{newModel(), 3}})
	if got := talk(t, addr, "set a 0 0 1 noreply\r\nv\r\nget a\r\n"); got != "VALUE a 0 1\r\nv\r\nEND\r\n" {
		t.Errorf("got %q", got)
	}
	wantRefusals(t, s, nil)
}

func TestWriteOfAClosedClientWaitsForABuffer(t *testing.T) {
	s, addr := start(t, Options{Store: newModel(), BufferBytes: 1, RequestTimeout: time.Nanosecond})
	holder, late, set := dial(t, addr), dial(t, addr), setOf("held", 20_000)
	io.WriteString(holder, set[:19_000])
	testwait.Until(t, "the buffer is taken", func() bool { bytes, _ := s.Buffers(); return bytes > 0 })
	io.WriteString(late, setOf("late", 20_000))
	late.CloseWrite()
	testwait.Until(t, "the second client waits", func() bool { _, waiting := s.Buffers(); return waiting > 0 })
	io.WriteString(holder, set[19_000:])
	expect(t, holder, "STORED\r\n")
	expect(t, late, lineStored)
	if got := talk(t, addr, "get late\r\n"); !strings.HasPrefix(got, "VALUE late 0 20000") {
		t.Errorf("got %.20q", got)
	}
}
