package memcache

import (
	"context"
	"fmt"
	"math"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/replication/session"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/testwait"
	"kai/node/record"
)

// watchArrivals reports what the Store is told about each group.
func watchArrivals(see func(at time.Duration, exempt bool)) func(*Options) {
	return func(o *Options) {
		m := o.Store.(*model)
		o.Store = session.Opener(func(client session.Client) session.Session {
			return hooked{m, func([]record.Op, []record.Result) { see(client.Arrival()) }}.Open(client)
		})
	}
}

// timeInTheSocket checks that a request is dated between its sending and the start of its wait.
func timeInTheSocket(t *testing.T, transport string) error {
	var arrived time.Duration
	s := newStepped(t, transport, watchArrivals(func(at time.Duration, _ bool) { arrived = at }))
	s.establish(t)
	sent := clock.Now()
	s.age(t, olderSet)
	closed := clock.Now()
	s.halfClose(t)
	if err := s.finish(lineStored, "older"); err != nil {
		return err
	}
	if age := closed - arrived; arrived < sent || age < longWait/2 {
		return fmt.Errorf("the request is dated %v after it was sent, and %v before the close", arrived-sent, age)
	}
	return nil
}

func TestTimeInTheSocketCounts(t *testing.T) {
	for _, transport := range transports {
		if err := timeInTheSocket(t, transport); err != nil {
			t.Errorf("%s: %v", transport, err)
		}
	}
}

// A node that keeps up does not ask the kernel for the age of input, but it may be paused right after that decision.
func TestPauseWithinAReadCounts(t *testing.T) {
	s := newStepped(t, "plaintext", nil)
	s.establish(t)
	s.owner.lag.trustedUntil.Store(math.MaxInt64)
	s.input.idleSince = s.input.at
	s.ready()
	decision := s.expectInput(monotonic())
	s.age(t, olderSet)
	s.noteInput(decision)
	if !s.input.late {
		t.Errorf("input that has waited for %v is dated by its read", longWait)
	}
}

func TestMutantsOfTheWaitInTheSocket(t *testing.T) {
	mutant.Catch(t, "is dated", func() error { return timeInTheSocket(t, "plaintext") }, "memcache.SocketWait")
	mutant.Catch(t, "the Store holds", func() error { return closeBehindLoad(t, "plaintext") }, "memcache.Survives")
}

func TestOnlyNoreplyIsExempt(t *testing.T) {
	var exempt []bool
	s := newStepped(t, "plaintext", func(o *Options) {
		o.Order = OrderKey
		watchArrivals(func(_ time.Duration, e bool) { exempt = append(exempt, e) })(o)
	})
	s.age(t, "set other 0 0 0 noreply\r\n\r\n"+olderSet)
	if err := s.finish(lineStored, "older"); err != nil || fmt.Sprint(exempt) != "[true false]" {
		t.Errorf("exempt groups: %v; %v", exempt, err)
	}
}

// closeBehindLoad has the client's system answer the first replies with a reset, while most of the load is unread.
func closeBehindLoad(t *testing.T, transport string) error {
	appends, n := longPipeline("get k k\r\nmg k v\r\nappend k 0 0 1\r\n!\r\n")
	s := newStepped(t, transport, nil)
	s.establish(t)
	s.age(t, olderSet+appends)
	if err := s.tcp.Close(); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "the close has arrived", s.socket.peerClosed)
	return s.finish("", "older"+strings.Repeat("!", n))
}

func TestOvertakenWriteDoesNotEndItsPipeline(t *testing.T) {
	s := newStepped(t, "plaintext", func(o *Options) {
		o.CloseOnError, o.RequestTimeout = true, time.Nanosecond
		o.Store = sluggish{hooked{o.Store.(*model), func(ops []record.Op, results []record.Result) {
			if ops[0].Kind == record.Delete {
				results[0] = record.Overtaken.Result()
			}
		}}}
	})
	sendText(t, s.client, "delete other\r\n"+olderSet)
	s.halfClose(t)
	if err := s.finish(notApplied+record.Overtaken.Result().Detail+"\r\n"+lineStored, "older"); err != nil {
		t.Error(err)
	}
	if got := refusalsOf(s.server, causeClientGone); got != 1 {
		t.Errorf("%d commands are counted as client_gone, want 1", got)
	}
}

func TestLargeRequestIsDatedByItsBeginning(t *testing.T) {
	var arrivals []time.Duration
	s := newStepped(t, "plaintext", watchArrivals(func(at time.Duration, _ bool) { arrivals = append(arrivals, at) }))
	large := setOf("large", direct)
	s.age(t, large[:1000])
	s.resume()
	resumed := clock.Now()
	sendText(t, s.client, large[1000:]+olderSet)
	s.halfClose(t)
	if err := s.finish(lineStored+lineStored, "older"); err != nil {
		t.Fatal(err)
	}
	if len(arrivals) != 2 || arrivals[0] >= resumed || arrivals[1] < resumed {
		t.Errorf("the requests are dated %v, and the node resumed at %v", arrivals, resumed)
	}
}

// Further input hides the age of a command. After a pause, the Store learns how old it can be.
func TestAPauseBoundsTheAgeOfInput(t *testing.T) {
	for name, c := range map[string]struct {
		transport, input string
		paused, hidden   bool
	}{
		"a later command":   {"plaintext", olderSet + "version\r\n", true, true},
		"a quit":            {"plaintext", olderSet + "quit\r\n", true, true},
		"the end of TLS":    {"TLS", olderSet, true, true},
		"the last command":  {"plaintext", olderSet, true, false},
		"a node that works": {"plaintext", olderSet + "quit\r\n", false, false},
	} {
		var earliest time.Duration
		s := newStepped(t, c.transport, func(o *Options) {
			m := o.Store.(*model)
			o.Store = session.Opener(func(client session.Client) session.Session {
				see := func([]record.Op, []record.Result) { earliest = client.HiddenArrival() }
				return hooked{m, see}.Open(client)
			})
		})
		s.establish(t)
		began := clock.Now()
		time.Sleep(minPause)
		if c.paused {
			s.owner.pauses.turn(int64(began))
		}
		sendText(t, s.client, c.input)
		testwait.Until(t, "the input has arrived", func() bool { return s.socket.unread() > 0 })
		s.resume()
		if s.close(); c.hidden && earliest != began || !c.hidden && earliest != 0 {
			t.Errorf("%s: the set may be from %v; the pause began at %v", name, earliest, began)
		}
	}
}

// An overloaded process runs its timers on time, and its connections late.
func TestOverloadCountsAsAPause(t *testing.T) {
	var p pauses
	var working sync.WaitGroup
	defer working.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	working.Go(func() { p.watch(ctx) })
	testwait.Until(t, "the first turn", func() bool { return p.turnAt.Load() != 0 })
	overloaded := make(chan struct{})
	for range 100 * runtime.GOMAXPROCS(0) { // each keeps a processor for 10 ms
		working.Go(func() {
			for <-overloaded; ctx.Err() == nil && p.until.Load() == 0; {
			}
		})
	}
	close(overloaded)
	testwait.Until(t, "a pause has ended", func() bool { return p.until.Load() != 0 })
}

func TestRecentPause(t *testing.T) {
	const ms = int64(time.Millisecond)
	for name, c := range map[string]struct {
		turns     []int64
		now, want int64
	}{
		"none":                    {[]int64{250, 500}, 700, 0},
		"one that has just ended": {[]int64{250, 1000}, 1100, 250},
		"one not yet noticed":     {[]int64{250, 500}, 9000, 500},
		"one after another":       {[]int64{250, 1000}, 9000, 250},
		"one long ago":            {[]int64{1, 600, 1000, 1400, 1800, 2200, 2600}, 2700, 0},
	} {
		var p pauses
		for _, at := range c.turns {
			p.turn(at * ms)
		}
		if got := p.recent(c.now * ms); got != c.want*ms {
			t.Errorf("%s: from %d ms, want %d", name, got/ms, c.want)
		}
	}
}

func TestAWaitForMemoryBoundsTheAgeOfInput(t *testing.T) {
	const budget = 4 << 20
	earliest := make(chan time.Duration, 1)
	store := session.Opener(func(client session.Client) session.Session {
		see := func([]record.Op, []record.Result) { earliest <- client.HiddenArrival() }
		return hooked{newModel(), see}.Open(client)
	})
	s := NewServer(Options{ConnectionBytes: budget, Store: store})
	s.memory.busy.Add(budget)
	nc, err := net.Dial("tcp", serveWith(t, s, nil))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = nc.Close() }()
	sendText(t, nc, olderSet+"quit\r\n")
	testwait.Until(t, "the connection waits", func() bool { return s.memory.waiting.Load() == 1 })
	waiting := clock.Now()
	time.Sleep(lookEvery)
	s.memory.busy.Add(-budget)
	if got := <-earliest; got == 0 || got > waiting {
		t.Errorf("the set may be from %v; it was waiting at %v", got, waiting)
	}
}
