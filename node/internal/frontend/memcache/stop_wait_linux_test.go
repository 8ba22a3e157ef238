package memcache

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/internal/test/testwait"
	"kai/node/record"
)

// loadedServer is a server whose Store counts its operations, and is slow until the test hurries it.
type loadedServer struct {
	*Server
	client         net.Conn
	stop           func()
	log            strings.Builder
	applied        atomic.Int64
	hurried, fails atomic.Bool
	refuses        atomic.Bool
}

func (s *loadedServer) Open(session.Client) session.Session { return s }
func (*loadedServer) Release()                              {}
func (*loadedServer) Close()                                {}

func (s *loadedServer) Execute(ops []record.Op, results []record.Result) time.Duration {
	for i := range ops {
		if !s.hurried.Load() && (i == 0 || ops[i].Mutates()) {
			time.Sleep(10 * time.Millisecond)
		}
		switch {
		case s.fails.Load():
			results[i] = record.Result{Status: record.Unknown}
		case s.refuses.Load():
			results[i] = record.Result{Status: record.Unavailable}
		case ops[i].Mutates():
			results[i] = record.Result{Status: record.Stored}
		default:
			results[i] = record.Result{Status: record.Found, Value: make([]byte, 1<<20)}
		}
	}
	s.applied.Add(int64(len(ops)))
	return 0
}

func startLoaded(t *testing.T, transport string, o Options) *loadedServer {
	t.Parallel()
	s := new(loadedServer)
	o.Store, o.Logger = s, slog.New(slog.NewTextHandler(&s.log, nil))
	o.SpoolDir, o.SpoolBytes = t.TempDir(), func() int64 { return 1 << 30 }
	network, address := "tcp", "127.0.0.1:0"
	if transport == "Unix" {
		network, address = "unix", "" // the kernel chooses a name
	}
	ln, err := net.Listen(network, address)
	if err != nil {
		t.Fatal(err)
	}
	if s.client, err = net.Dial(network, ln.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if transport == "TLS" {
		s.client = tls.Client(s.client, withTLS(t, &o))
	}
	s.Server = NewServer(o)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = s.Serve(ctx, ln) // only the stop closes the listener
	}()
	s.stop = func() { cancel(); <-done }
	t.Cleanup(func() { s.hurried.Store(true); _ = s.client.Close(); s.stop() })
	return s
}

// send sends input so many times, and returns once the Store has begun with it.
func (s *loadedServer) send(t *testing.T, input string, times int, pause time.Duration) {
	go func() {
		for range times {
			if _, err := io.WriteString(s.client, input); err != nil {
				return
			}
			time.Sleep(pause)
		}
	}()
	testwait.Until(t, "the Store is asked", func() bool { return s.applied.Load() > 0 })
}

// A load of loadSets exceeds a receive buffer, and would take a loadedServer half a minute.
const loadSets = 3000

var loadSet = "set k 0 0 1000 noreply\r\n" + strings.Repeat("v", 1000) + "\r\n"

func noreplyLoad() string { return strings.Repeat(loadSet, loadSets) }

// hurryOnceSpooled ends the slowness when the server has read ahead.
func (s *loadedServer) hurryOnceSpooled() {
	if spoolUsed(s.Server) > 0 {
		s.hurried.Store(true)
	}
}

func TestMarkedInputIsPendingUntilItIsCarriedOut(t *testing.T) {
	for _, transport := range []string{"plaintext", "TLS"} {
		t.Run(transport, func(t *testing.T) {
			s := startLoaded(t, transport, Options{DrainTimeout: time.Hour})
			s.send(t, noreplyLoad(), 1, 0)
			pending := s.MarkInput()
			testwait.Until(t, "nothing is pending", func() bool { s.hurryOnceSpooled(); return !pending() })
			if n := s.applied.Load(); n != loadSets {
				t.Errorf("%d of %d sets are applied", n, loadSets)
			}
			if s.stop(); s.log.Len() > 0 {
				t.Errorf("the log says: %s", &s.log)
			}
		})
	}
}

const forever = 1 << 30

// The stop ends although the client keeps sending, but not before it has carried out what it has read ahead.
func TestStreamIsAwaitedAsFarAsItWasRead(t *testing.T) {
	for name, c := range map[string]struct {
		input string
		pause time.Duration
	}{"paced": {loadSet, time.Millisecond}, "at full speed": {noreplyLoad(), 0}} {
		t.Run(name, func(t *testing.T) {
			s := startLoaded(t, "plaintext", Options{DrainTimeout: time.Hour})
			s.send(t, c.input, forever, c.pause)
			pending, readAhead := s.MarkInput(), int64(0)
			testwait.Until(t, "nothing is pending", func() bool {
				readAhead = max(readAhead, int64(spoolUsed(s.Server)))
				s.hurryOnceSpooled()
				return !pending()
			})
			if applied := s.applied.Load() * int64(len(loadSet)); applied < readAhead {
				t.Errorf("the stop has read %d bytes ahead, and waited for %d", readAhead, applied)
			}
		})
	}
}

// A client that never pauses gets an error. Every write that it has sent before is carried out, whether the stop has
// marked its input or the stream has begun later.
func TestStopCutsOffANoreplyStream(t *testing.T) {
	for _, transport := range []string{"plaintext", "TLS", "Unix"} {
		for _, marked := range []bool{true, false} {
			t.Run(fmt.Sprint(transport, "/marked=", marked), func(t *testing.T) {
				s := startLoaded(t, transport, Options{DrainTimeout: time.Hour, Overtime: func() bool { return true }})
				var sent atomic.Int64
				go func() {
					defer s.hurried.Store(true)
					for ; ; time.Sleep(time.Millisecond) {
						if _, err := io.WriteString(s.client, loadSet); err != nil {
							return
						}
						sent.Add(1)
					}
				}()
				testwait.Until(t, "the stream is ahead", func() bool { return sent.Load() > s.applied.Load()+50 })
				if marked {
					pending := s.MarkInput()
					testwait.Until(t, "nothing is pending", func() bool { return !pending() })
				} else {
					s.stop()
				}
				const crossing = 20 // writes may cross the reset
				if !s.hurried.Load() || s.applied.Load() < sent.Load()-crossing {
					t.Errorf("%d of %d sets are applied; the client has failed: %t", s.applied.Load(), sent.Load(),
						s.hurried.Load())
				}
			})
		}
	}
}

// A stopping node that refuses writes tells a noreply client so, by the only means that it has.
func TestStopCutsOffAClientWhoseWritesItRefuses(t *testing.T) {
	t.Parallel()
	m := newModel()
	m.fail = func(*record.Op) (record.Result, bool) { return record.Result{Status: record.Unavailable}, true }
	s, addr := start(t, Options{Store: m})
	nc := dial(t, addr)
	s.MarkInput()
	sendText(t, nc, loadSet)
	reset(t, nc)
}

// Once Serve is ending, the client is not left to send while its write is retried.
func TestEndingServerCutsOffAtTheFirstFailure(t *testing.T) {
	s := startLoaded(t, "plaintext", Options{DrainTimeout: time.Hour})
	s.refuses.Store(true)
	s.MarkInput()
	sendText(t, s.client, loadSet)
	<-s.NoreplyUsed()
	began := time.Now()
	go s.stop()
	reset(t, s.client)
	if took := time.Since(began); took >= retryFor/2 {
		t.Errorf("the client could send for %v", took)
	}
	s.refuses.Store(false)
	if s.stop(); s.log.Len() > 0 {
		t.Errorf("the log says: %s", &s.log)
	}
}

func TestMarkedInputIsNotAwaitedInVain(t *testing.T) {
	for name, c := range map[string]struct {
		input string
		times int
		pause time.Duration
		fails bool
	}{
		"an idle client":              {input: loadSet, times: 1},
		"half a request":              {input: loadSet + loadSet[:100], times: 1},
		"a chatty client":             {input: loadSet, times: forever, pause: 20 * time.Millisecond},
		"a client that does not read": {input: strings.Repeat("get k\r\n"+loadSet, 100), times: 1},
		"a Store that fails":          {input: noreplyLoad(), times: 1, fails: true},
	} {
		t.Run(name, func(t *testing.T) {
			o := Options{DrainTimeout: time.Hour}
			if c.fails {
				o.DrainTimeout = 100 * time.Millisecond
			}
			s := startLoaded(t, "plaintext", o)
			s.fails.Store(c.fails)
			s.send(t, c.input, c.times, c.pause)
			pending := s.MarkInput()
			testwait.Until(t, "nothing is pending", func() bool { return !pending() })
			if n := s.applied.Load(); n >= loadSets/3 {
				t.Errorf("the stop has waited for %d commands", n)
			}
		})
	}
}

func TestOvertimeFinishesALoad(t *testing.T) {
	var s *loadedServer
	s = startLoaded(t, "plaintext", Options{
		DrainTimeout: time.Second, Overtime: func() bool { s.hurryOnceSpooled(); return true },
	})
	s.send(t, noreplyLoad(), 1, 0)
	if s.stop(); s.applied.Load() != loadSets {
		t.Errorf("%d of %d sets are applied", s.applied.Load(), loadSets)
	}
}

func TestStopLogsTheInputThatItLeaves(t *testing.T) {
	s := startLoaded(t, "plaintext", Options{DrainTimeout: time.Millisecond})
	s.send(t, noreplyLoad(), 1, 0)
	s.stop()
	if log := s.log.String(); !strings.Contains(log, "connections=1 commands=") || strings.Contains(log, "bytes=0") {
		t.Errorf("the log says: %s", log)
	}
}

// A client notices that its command has no reply, so only a noreply write behind that command is lost.
func TestOnlyNoreplyWritesCountAsLeft(t *testing.T) {
	for input, want := range map[string]int32{"get k\r\n": 0, olderSet: 0, "get k\r\n" + loadSet: 1} {
		s := newStepped(t, "plaintext", nil)
		s.phase.on(eventRestrict)
		sendText(t, s.client, loadSet+input)
		testwait.Until(t, "the connection ends", func() bool { s.resume(); return s.phase.ending() })
		if s.stopWait.leftCommands != want {
			t.Errorf("%.10q: %d commands count as left, want %d", input, s.stopWait.leftCommands, want)
		}
	}
}

func TestStopWaitsForALoadBetweenTwoReads(t *testing.T) {
	s := newStepped(t, "plaintext", func(o *Options) { o.DrainTimeout = time.Hour })
	defer s.close()
	s.stopWait.awaitedSince.Store(monotonic())
	s.stopWait.progressAt.Store(monotonic())
	s.slot.since.Store(-monotonic() - int64(time.Hour)) // as by awaitRequest, but it cannot become old
	if !s.worthAwaiting() {
		t.Error("a connection with a grown buffer counts as stalled")
	}
}

func TestOnlyNoreplyRefusesTheWritesThatItWouldAcknowledge(t *testing.T) {
	eachOrder(t, func(t *testing.T, order Order) {
		s := NewServer(Options{Store: newModel(), Order: order})
		s.OnlyNoreply()
		got := pipeline(s, "set a 0 0 1 noreply;1;set a 0 0 1;2;get a;delete a")
		if want := lineShuttingDown + "VALUE a 0 1\r\n1\r\n" + lineEnd + lineShuttingDown; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestOnlyNoreplyKeepsNoreplyClientsFromReturning(t *testing.T) {
	s := startLoaded(t, "plaintext", Options{})
	connects := func() bool {
		nc, err := net.Dial("tcp", s.client.RemoteAddr().String())
		return err == nil && nc.Close() == nil
	}
	s.OnlyNoreply()
	sendText(t, s.client, "mn\r\n")
	if expect(t, s.client, lineMetaNoop); !connects() {
		t.Error("the port is closed although no client has used noreply")
	}
	s.send(t, loadSet, 1, 0)
	s.OnlyNoreply()
	testwait.Until(t, "the port is closed", func() bool { return !connects() })
	sendText(t, s.client, loadSet+"mn\r\n")
	if expect(t, s.client, lineMetaNoop); s.applied.Load() != 2 {
		t.Errorf("%d of the open connection's 2 writes were applied", s.applied.Load())
	}
}

// A busy client gets a reset in the place of a reply.
func TestReadThatCrossesAStopIsDropped(t *testing.T) {
	guard := &keyGuard{failed: map[string]bool{}, dropped: map[string]bool{}}
	s := startLoaded(t, "plaintext", Options{ReadGuard: guard})
	s.hurried.Store(true)
	s.send(t, "set a 0 0 1 noreply\r\nx\r\n", 1, 0) // so that the stop does not wait for a pause
	go func() { _, _ = io.Copy(io.Discard, s.client) }()
	s.send(t, "mg k\r\n", 1<<30, time.Millisecond)
	if s.stop(); !guard.dropped["k"] || len(guard.failed) > 0 {
		t.Errorf("dropped %v, failed %v", guard.dropped, guard.failed)
	}
}
