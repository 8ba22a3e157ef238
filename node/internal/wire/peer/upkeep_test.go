package peer

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/wire/message"
	"kai/node/record"
)

// silent is a peer that answers pings until it is told to be silent, and requests never.
type silent struct {
	mu    sync.Mutex
	quiet bool
	conns int
	pings int
}

// seen returns the connections and pings so far; set makes the peer silent or not.
func (s *silent) seen() (conns, pings int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conns, s.pings
}

func (s *silent) set(quiet bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.quiet = quiet
}

func (s *silent) serve(t *testing.T, p *pipes) {
	var all sync.WaitGroup
	defer all.Wait()
	for {
		conn, err := p.Accept()
		if err != nil {
			return
		}
		s.mu.Lock()
		s.conns++
		s.mu.Unlock()
		all.Go(func() { s.talk(t, conn) })
	}
}

func (s *silent) talk(t *testing.T, conn net.Conn) {
	in := overhear(t, conn)
	for in.fill() == nil {
		for frame, _ := in.next(); frame != nil; frame, _ = in.next() {
			h, _ := message.ParseHead(frame)
			s.mu.Lock()
			speak := h.Type == typePing && !s.quiet
			if speak {
				s.pings++
			}
			s.mu.Unlock()
			if speak {
				_, _ = conn.Write(message.AppendControl(nil, typePong, h.ID, nil))
			}
		}
	}
}

// quietly runs f with a client of a silent peer, in simulated time.
func quietly(t *testing.T, o ClientOptions, f func(c *Client, s *silent)) {
	synctest.Test(t, func(t *testing.T) {
		p, s := newPipes(), &silent{}
		o.Node, o.Identity, o.Dialer = serverID, identity(clientID), p
		c := NewClient(o)
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		all.Go(func() { s.serve(t, p) })
		all.Go(func() { _ = c.Run(ctx) })
		synctest.Wait()
		f(c, s)
		cancel()
		p.Close()
		all.Wait()
	})
}

func TestHeartbeat(t *testing.T) {
	quietly(t, ClientOptions{}, func(c *Client, s *silent) {
		synctest.Sleep(time.Minute)
		if conns, pings := s.seen(); !c.Healthy() || conns != 1 || pings < 200 || pings > 241 {
			t.Fatalf("a quiet minute: healthy %v, %d connections, %d pings", c.Healthy(), conns, pings)
		}
		s.set(true)
		time.Sleep(500 * time.Millisecond)
		if !c.Healthy() {
			t.Error("suspected after half a second")
		}
		time.Sleep(800 * time.Millisecond)
		if c.Healthy() {
			t.Error("not suspected after 1.3 s")
		}
		if conns, _ := s.seen(); conns != 1 {
			t.Error("reconnected too early")
		}
		synctest.Sleep(5 * time.Second)
		if conns, _ := s.seen(); conns != 2 {
			t.Errorf("%d connections after 6.3 s of silence, want a second one", conns)
		}
		s.set(false)
		time.Sleep(time.Second)
		if !c.Healthy() {
			t.Error("not healthy though pings are answered")
		}
	})
}

// TestRTT: whoever looks for the node that is slow finds it, however slow it is, and whatever else the link carries.
func TestRTT(t *testing.T) {
	for name, c := range map[string]struct {
		far  time.Duration // until a ping is answered
		busy bool          // other answers come all the time
	}{"quiet": {far: 100 * time.Millisecond}, "very slow": {far: 600 * time.Millisecond}, "busy": {far: 100 * time.Millisecond, busy: true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPipes()
				r := &rig{client: NewClient(ClientOptions{Node: serverID, Identity: identity(clientID), Dialer: p})}
				ctx, cancel := context.WithCancel(t.Context())
				var all sync.WaitGroup
				all.Go(func() { _ = r.client.Run(ctx) })
				conn, err := p.Accept()
				if err != nil {
					t.Fatal(err)
				}
				in := overhear(t, conn)
				all.Go(func() {
					for in.fill() == nil {
						for frame, _ := in.next(); frame != nil; frame, _ = in.next() {
							if h, _ := message.ParseHead(frame); h.Type == typePing {
								time.AfterFunc(c.far, func() { _, _ = conn.Write(message.AppendControl(nil, typePong, h.ID, nil)) })
							}
						}
					}
				})
				for range 1200 { // a minute
					time.Sleep(50 * time.Millisecond)
					if c.busy {
						_, _ = conn.Write(message.AppendReply(nil, 77<<slotBits, &message.Reply{Status: message.OK}))
					}
				}
				if rtt := r.client.RTT(); rtt < c.far || rtt > c.far+20*time.Millisecond {
					t.Errorf("%v, the peer answers after %v", rtt, c.far)
				}
				cancel()
				conn.Close()
				all.Wait()
			})
		})
	}
}

// Up is told each time the peer is heard of again, and not in between.
func TestUp(t *testing.T) {
	var ups atomic.Int32
	quietly(t, ClientOptions{Up: func() { ups.Add(1) }}, func(c *Client, s *silent) {
		for want := int32(1); want < 4; want++ {
			time.Sleep(10 * time.Second)
			if n := ups.Load(); n != want || !c.Healthy() {
				t.Errorf("up %d times, healthy %v, want %d times", n, c.Healthy(), want)
			}
			s.set(true)
			time.Sleep(1300 * time.Millisecond)
			if c.Healthy() {
				t.Error("not suspected")
			}
			s.set(false)
		}
	})
}

// TestStoppedPeerIsNoticedWhileCallsWait: with calls pending, silence is noticed at the next tick.
func TestStoppedPeerIsNoticedWhileCallsWait(t *testing.T) {
	quietly(t, ClientOptions{}, func(c *Client, s *silent) {
		time.Sleep(10 * time.Second)
		s.set(true)
		r := &rig{client: c}
		q := read("k")
		q.Timeout = time.Second
		o := r.ask(q)
		c.Flush()
		time.Sleep(780 * time.Millisecond)
		if c.Healthy() {
			t.Error("still thought healthy")
		}
		if s := o.status(); s != message.TimedOut {
			t.Error(s)
		}
	})
}

func TestDeadlines(t *testing.T) {
	quietly(t, ClientOptions{}, func(c *Client, s *silent) {
		r := &rig{client: c}
		for i := range 50 {
			q := read("k")
			q.Timeout = time.Duration(i) * 37 * time.Millisecond // 0: the default
			start := time.Now()
			o := r.ask(q)
			if i%2 == 0 {
				c.Flush()
			}
			want := q.Timeout
			if want == 0 {
				want = 2 * time.Second
			}
			if s := o.status(); s != message.TimedOut {
				t.Fatalf("%v after %v", s, want)
			}
			if took := time.Since(start); took < want || took > want+25*time.Millisecond {
				t.Errorf("a deadline of %v took %v", want, took)
			}
			time.Sleep(time.Duration(i) * 11 * time.Millisecond)
		}
		if st := c.Stats(); st.Pending != 0 || st.Timeouts != 50 {
			t.Errorf("%+v", st)
		}
	})
}

// TestBackoff: a peer that is not there is not asked for too often, nor too rarely.
func TestBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPipes()
		p.Close()
		dials := &counting{Dialer: p}
		c := NewClient(ClientOptions{Node: serverID, Identity: identity(clientID), Dialer: dials})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_ = c.Run(ctx)
		if dials.n < 30 || dials.n > 70 {
			t.Errorf("%d attempts in a minute", dials.n)
		}
	})
}

// TestRetry: a peer that was away for long is there again, and somebody says so.
func TestRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dials := &counting{Dialer: newPipes()}
		dials.Dialer.(*pipes).Close()
		c := NewClient(ClientOptions{Node: serverID, Identity: identity(clientID), Dialer: dials})
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		all.Go(func() { _ = c.Run(ctx) })
		synctest.Sleep(time.Minute)
		before := dials.n
		c.Retry()
		synctest.Wait()
		if dials.n != before+1 {
			t.Errorf("%d attempts at once, want 1", dials.n-before)
		}
		cancel()
		all.Wait()
	})
}

type counting struct {
	Dialer
	n int
}

func (c *counting) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	c.n++
	return c.Dialer.DialContext(ctx, network, addr)
}

// TestDeadlinesAreNeverEarly: whatever the tick, a call is given all the time that it asks for.
func TestDeadlinesAreNeverEarly(t *testing.T) {
	const timeout = 50 * time.Millisecond
	r := start(t, ClientOptions{Tick: timeout}, ServerOptions{DrainTimeout: time.Nanosecond, Handler: handle(func(c *message.Call) { c.Keep() })}, false)
	var all sync.WaitGroup
	for range 20 {
		q := read("k")
		q.Timeout = timeout
		began, got := time.Now(), r.ask(q)
		r.client.Flush()
		all.Go(func() {
			if s, took := got.status(), time.Since(began); s != message.TimedOut || took < timeout {
				t.Errorf("%s after %v", s, took)
			}
		})
		time.Sleep(7 * time.Millisecond)
	}
	all.Wait()
}

// TestLargeFrameOverASlowLink: while the peer takes one that needs longer than silence lasts which ends a link, it is not silent.
func TestLargeFrameOverASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPipes()
		r := &rig{client: NewClient(ClientOptions{Node: serverID, Identity: identity(clientID), Dialer: p})}
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		all.Go(func() { _ = r.client.Run(ctx) })
		conn, err := p.Accept()
		if err != nil {
			t.Fatal(err)
		}
		in := overhear(t, conn)
		in.src = slow{conn}
		synctest.Wait()
		q := accept("k")
		q.Record, q.Timeout = record.Append(nil, q.Key, &record.Record{Ballot: q.Ballot, Kind: record.Value, Value: make([]byte, 1<<20)}), time.Minute
		began, o := time.Now(), r.ask(q)
		r.client.Flush()
		for answered := false; !answered && in.fill() == nil; {
			for frame, _ := in.next(); frame != nil; frame, _ = in.next() {
				if h, _ := message.ParseHead(frame); h.Type == uint8(message.Accept) {
					_, _ = conn.Write(message.AppendReply(nil, h.ID, &message.Reply{Status: message.OK}))
					answered = true
				}
			}
		}
		if s := o.status(); s != message.OK || time.Since(began) < 6*time.Second {
			t.Errorf("%s after %v", s, time.Since(began))
		}
		cancel()
		conn.Close()
		all.Wait()
	})
}

// slow is a connection that brings 32 KiB in a quarter of a second.
type slow struct{ net.Conn }

func (s slow) Read(p []byte) (int, error) {
	time.Sleep(250 * time.Millisecond)
	return s.Conn.Read(p[:min(len(p), 32<<10)])
}

// TestNothingIsSentAfterAStop: this process was stopped when it had gathered something. The other side is not to take that for new when it goes on.
func TestNothingIsSentAfterAStop(t *testing.T) {
	for who, write := range map[string]func(*Client){"a caller": (*Client).Flush, "upkeep": func(*Client) {}} {
		quietly(t, ClientOptions{}, func(c *Client, _ *silent) {
			r, l := &rig{client: c}, c.link.Load()
			sent := r.ask(read("k"))
			c.Flush()
			synctest.Wait()
			gathered := r.ask(accept("k"))
			l.now.Store(l.now.Load() - int64(stopFor) - 1)
			write(c)
			if s := gathered.status(); s != message.Unreachable {
				t.Errorf("written by %s: %s, want it not sent", who, s)
			}
			if s := sent.status(); s != message.TimedOut {
				t.Errorf("written by %s: what was sent before: %s", who, s)
			}
		})
	}
}

// A peer that is silent, or takes nothing, for so long that its link ends, as behind a network that was cut, must not hear later what the kernel has kept for it: a write that was given up long ago
// would come on top of newer ones.
func TestNothingComesAfterALinkWasGivenUp(t *testing.T) {
	for why, o := range map[string]ClientOptions{
		"silence":          {Heartbeat: 20 * time.Millisecond, Suspect: 50 * time.Millisecond, Dead: 200 * time.Millisecond},
		"a write too long": {WriteTimeout: 200 * time.Millisecond},
	} {
		t.Run(why, func(t *testing.T) { givenUp(t, o) })
	}
}

func givenUp(t *testing.T, o ClientOptions) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	up := make(chan struct{}, 9)
	o.Addr, o.Node, o.Identity, o.Dialer, o.Up = ln.Addr().String(), serverID, identity(clientID), narrow{}, func() { up <- struct{}{} }
	c := NewClient(o)
	go func() { _ = c.Run(ctx) }()
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.(*net.TCPConn).SetReadBuffer(4 << 10); err != nil {
		t.Fatal(err)
	}
	overhear(t, conn)
	<-up
	const calls = 16
	done := make(chan message.Status, calls)
	for range calls {
		c.Send(&message.Call{Request: message.Request{Kind: message.Mutate, Key: []byte("key"), Op: record.Op{Kind: record.Set, Value: make([]byte, 64<<10)}, Timeout: time.Minute}, Completion: told(done)})
	}
	c.Flush()
	for range calls {
		if s := <-done; s != message.TimedOut && s != message.Unreachable { // what was not handed to a write yet
			t.Fatal(s)
		}
	}
	if n, err := io.Copy(io.Discard, conn); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("%d bytes came, and then: %v", n, err)
	}
}

// narrow dials connections of which the kernel takes little at a time.
type narrow struct{}

func (narrow) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return conn, conn.(*net.TCPConn).SetWriteBuffer(64 << 10)
}

// told passes on how calls have ended.
type told chan message.Status

func (d told) Done(call *message.Call) { d <- call.Reply.Status }
