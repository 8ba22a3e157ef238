package memcache

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"kai/node/internal/test/testwait"
)

// budgeted is a server with a small Options.ConnectionBytes, whose keys all have a value of 3,000 bytes.
type budgeted struct {
	*Server
	connect func() net.Conn
	// excess is what Options.SocketExcess returns, and asked counts its calls.
	excess, asked *atomic.Int64
}

func startBudgeted(t *testing.T, transport string, bytes int64, prepare ...func(*Server)) budgeted {
	o := Options{Store: trivial{make([]byte, 3000)}, ConnectionBytes: bytes}
	var excess, asked atomic.Int64
	o.SocketExcess = func() int64 {
		asked.Add(1)
		return excess.Load()
	}
	var config *tls.Config
	if transport == "TLS" {
		config = withTLS(t, &o)
	}
	s := NewServer(o)
	s.memory.stalledAfter = lookEvery
	for _, f := range prepare {
		f(s)
	}
	network, addr := "tcp", ""
	if transport == "Unix" {
		ln := listenUnix(t)
		network, addr = "unix", "k.sock"
		done := make(chan struct{})
		go func() {
			defer close(done)
			if err := s.Serve(t.Context(), ln); err != nil {
				t.Error(err)
			}
		}()
		t.Cleanup(func() { <-done })
	} else {
		addr = serveWith(t, s, nil)
	}
	return budgeted{s, func() net.Conn {
		nc, err := net.Dial(network, addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = nc.Close() })
		if config != nil {
			return tls.Client(nc, config)
		}
		return nc
	}, &excess, &asked}
}

// inKernel asks the kernel for the unsent replies of all connections.
func (s budgeted) inKernel() (bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		bytes += int64(c.socket.unsent())
	}
	return bytes
}

func (s budgeted) serves(t *testing.T, nc net.Conn) {
	t.Helper()
	sendText(t, nc, "mn\r\n")
	expect(t, nc, lineMetaNoop)
}

// Clients that would hold many times the budget stay within it, and cannot keep another client out.
func TestStalledClientsStayWithinTheBudget(t *testing.T) {
	const budget, clients = 4 << 20, 150
	for _, transport := range []string{"plaintext", "TLS", "Unix"} {
		for name, input := range map[string]string{
			"unread replies": "get" + strings.Repeat(" k", 2000) + "\r\n", "half a request": "set k 0 0 9\r\nhalf",
		} {
			t.Run(transport+"/"+name, func(t *testing.T) {
				s := startBudgeted(t, transport, budget)
				var all []net.Conn
				for range clients + 1 {
					all = append(all, s.connect())
					s.serves(t, all[len(all)-1])
				}
				for _, nc := range all[:clients] {
					sendText(t, nc, input)
				}
				var heap, kernel int64
				testwait.Until(t, "a client is evicted, and none waits", func() bool {
					heap = max(heap, s.memory.open.Load()+s.memory.busy.Load())
					kernel = max(kernel, s.inKernel())
					return refusalsOf(s.Server, causeClientStalled) > 0 && s.memory.waiting.Load() == 0
				})
				// Requests that have begun may still fill their sockets.
				if heap > budget*3/2 || kernel > 2*budget {
					t.Errorf("the connections took %d bytes, and %d in the kernel", heap, kernel)
				}
				s.serves(t, all[clients])
				for _, nc := range all {
					if secured, ok := nc.(*tls.Conn); ok {
						nc = secured.NetConn()
					}
					_ = nc.Close()
				}
				testwait.Until(t, "all memory is returned", func() bool {
					return s.memory.open.Load()|s.memory.busy.Load()|s.memory.unsent.Load() == 0
				})
			})
		}
	}
}

func TestSlowClientIsLeftAloneWhileNobodyWaits(t *testing.T) {
	const keys = 2000
	s := startBudgeted(t, "plaintext", 64<<20)
	slow, other := s.connect(), s.connect()
	sendText(t, slow, "get"+strings.Repeat(" k", keys)+"\r\n")
	testwait.Until(t, "replies are unsent", func() bool { return s.memory.unsent.Load() > 0 })
	for until := monotonic() + int64(4*lookEvery); monotonic() < until; {
		s.serves(t, other)
	}
	if _, err := io.CopyN(io.Discard, slow, int64(keys*(len("VALUE k 0 3000\r\n")+3002))); err != nil {
		t.Fatal(err)
	}
	expect(t, slow, lineEnd)
	wantRefusals(t, s.Server, nil)
}

func TestBatchesShrinkOnlyWhileMemoryIsShort(t *testing.T) {
	for busy, want := range map[int64]int{0: 100, 60 << 20: leanBatch} {
		r := newRecorder(0)
		s := NewServer(Options{Store: r, Order: OrderKey, ConnectionBytes: 64 << 20})
		s.memory.busy.Store(busy)
		if pipeline(s, strings.Repeat("delete k;", 99)+"delete k"); len(r.groups[0]) != want {
			t.Errorf("with %d bytes in use, a batch has %d commands, want %d", busy, len(r.groups[0]), want)
		}
	}
}

func TestConnectionsBeyondTheBudgetAreRefused(t *testing.T) {
	const fit = 20
	s := startBudgeted(t, "plaintext", fit*openBytes)
	for range fit {
		s.serves(t, s.connect())
	}
	expect(t, s.connect(), tooMany)
}

// A TLS connection keeps the buffer of its largest record. One whose buffer does not fit gets its reply, and ends.
func TestTLSBuffersCountAgainstTheBudget(t *testing.T) {
	const budget = 1 << 20
	s := startBudgeted(t, "TLS", budget)
	for range 30 {
		nc := s.connect()
		for range 20 { // the client's records grow as it sends
			sendText(t, nc, setOf("k", 15_000))
			if _, err := io.ReadFull(nc, make([]byte, len(lineStored))); err != nil {
				break
			}
		}
		testwait.Until(t, "the open connections fit", func() bool { return s.Connections() <= budget/(60<<10) })
	}
	if s.Connections() == 0 || refusalsOf(s.Server, causeTooManyConnections) == 0 {
		t.Errorf("%d connections are left, and %d were counted", s.Connections(),
			refusalsOf(s.Server, causeTooManyConnections))
	}
}

// The garbage collector can hold up every connection at the allocation of its buffers.
func TestConnectionsAreChargedBeforeTheyAllocate(t *testing.T) {
	const budget, clients = 4 << 20, 150
	var allocating atomic.Int32
	collected := make(chan struct{})
	defer close(collected)
	s := startBudgeted(t, "plaintext", budget, func(s *Server) {
		s.buffers.works.New = func() any {
			allocating.Add(1)
			<-collected
			return new(work)
		}
	})
	for range clients {
		sendText(t, s.connect(), "get k\r\n")
	}
	testwait.Until(t, "all allocate or wait", func() bool {
		return allocating.Load()+s.memory.waiting.Load() == clients
	})
	if n := allocating.Load(); n*(baseBuffer+firstBatchBytes) > budget {
		t.Errorf("%d connections were admitted", n)
	}
}

func TestWaitingInputIsDroppedOnlyForLackOfMemory(t *testing.T) {
	const budget, sets = 4 << 20, 40
	s := startBudgeted(t, "plaintext", budget)
	loader, small := s.connect(), s.connect()
	s.serves(t, loader)
	s.serves(t, small)
	load := strings.Repeat(setOf("k", 1000), sets)
	wait := func() {
		testwait.Until(t, "both are idle", func() bool { return s.memory.busy.Load() == 0 })
		s.memory.busy.Add(budget)
		sendText(t, loader, load)
		sendText(t, small, "mn\r\n")
		testwait.Until(t, "both wait", func() bool { return s.memory.waiting.Load() == 2 })
		asked := s.asked.Load()
		testwait.Until(t, "a sweep has ended", func() bool { return s.asked.Load() >= asked+2 })
		s.memory.busy.Add(-budget)
	}

	wait()
	expect(t, loader, strings.Repeat(lineStored, sets))
	expect(t, small, lineMetaNoop)
	wantRefusals(t, s.Server, nil)

	s.excess.Store(budget)
	wait()
	expect(t, small, lineMetaNoop)
	if n, err := loader.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the loader read %d bytes and %v, want a reset", n, err)
	}
	testwait.Until(t, "the reset is counted", func() bool { return refusalsOf(s.Server, causeOverloaded) == 1 })
}
