package memcache

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/internal/test/securetest"
	"kai/node/internal/test/testwait"
	"kai/node/record"
)

const versionLine = "VERSION 1.6.27\r\n"

// withTLS gives o a certificate, and returns the configuration of a client that trusts it.
func withTLS(t testing.TB, o *Options) *tls.Config {
	ca := securetest.NewCA(t)
	cert := ca.Issue(t, "127.0.0.1").TLS
	o.Security.Certificate = func() *tls.Certificate { return &cert }
	return &tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1", DynamicRecordSizingDisabled: true}
}

// heldConn keeps what is written while hold is set, so that a test can choose how records reach the server.
type heldConn struct {
	net.Conn
	hold bool
	held []byte
}

func (h *heldConn) Write(p []byte) (int, error) {
	if !h.hold {
		return h.Conn.Write(p)
	}
	h.held = append(h.held, p...)
	return len(p), nil
}

func dialHeld(t testing.TB, addr string, config *tls.Config) (*tls.Conn, *heldConn) {
	t.Helper()
	below := &heldConn{Conn: dial(t, addr)}
	nc := tls.Client(below, config)
	io.WriteString(nc, "version\r\n")
	expect(t, nc, versionLine)
	return nc, below
}

func refusalsOf(s *Server, k cause) uint64 { return s.refusals[k].count.Load() }

func TestTLSRepliesEqualPlaintext(t *testing.T) {
	var in strings.Builder
	for _, size := range []int{0, 100, maxRecord - 1, maxRecord, direct, ciphertextBytes, 1 << 20} {
		in.WriteString(setLine("a", strings.Repeat("x", size)) + "get a a\r\n")
	}
	in.WriteString(strings.Repeat(setLine("b", "1")+"get b\r\n", 5000))
	o := permissive(newModel())
	config := withTLS(t, &o)
	o.Security.TLSOptional = true
	s, addr := start(t, o)
	want := talk(t, addr, in.String())
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		config.MaxVersion = version
		nc := tls.Client(dial(t, addr), config.Clone())
		go func() {
			io.WriteString(nc, in.String())
			nc.CloseWrite()
		}()
		if got, err := io.ReadAll(nc); err != nil || string(got) != want {
			t.Errorf("version %x: %d bytes, %v; plaintext has %d", version, len(got), err, len(want))
		}
	}
	testwait.Until(t, "both kinds are counted", func() bool {
		return slices.Equal(census(s), []string{"plaintext none 0/1", "tls none 0/2"})
	})
	wantRefusals(t, s, nil)
}

// TestTLSRecordsNeedNoFurtherInput sends records in pieces and in bursts to a connection that no longer reads twice
// before it waits.
func TestTLSRecordsNeedNoFurtherInput(t *testing.T) {
	o := permissive(newModel())
	config := withTLS(t, &o)
	_, addr := start(t, o)
	nc, below := dialHeld(t, addr, config)
	below.hold = true
	for round := range 4 * checkedReads {
		requests := 1 + round*round
		for range requests {
			io.WriteString(nc, "version\r\n")
		}
		cut := min(round, len(below.held))
		below.Conn.Write(below.held[:cut])
		below.Conn.Write(below.held[cut:])
		below.held = nil
		expect(t, nc, strings.Repeat(versionLine, requests))
	}
	io.WriteString(nc, "version\r\n")
	nc.CloseWrite()
	below.Conn.SetDeadline(time.Time{})
	below.Conn.Write(below.held)
	expect(t, nc, versionLine)
	eof(t, nc)
}

// countedListener counts the writes to its connections that are not rawio's.
type countedListener struct {
	net.Listener
	writes *atomic.Int32
}

type countedConn struct {
	*net.TCPConn
	writes *atomic.Int32
}

func (l countedListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return countedConn{nc.(*net.TCPConn), l.writes}, nil
}

func (c countedConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.TCPConn.Write(p)
}

// serveWith is start for a server and a listener that the test has prepared.
func serveWith(t *testing.T, s *Server, wrap func(net.Listener) net.Listener) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if wrap != nil {
		ln = wrap(ln)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- s.Serve(ctx, ln) }()
	t.Cleanup(func() { cancel(); <-done })
	return ln.Addr().String()
}

func TestTLSWritesABatchOnce(t *testing.T) {
	o := permissive(newModel())
	config := withTLS(t, &o)
	var writes atomic.Int32
	addr := serveWith(t, NewServer(o), func(ln net.Listener) net.Listener { return countedListener{ln, &writes} })
	nc, _ := dialHeld(t, addr, config)
	value := strings.Repeat("x", 10_000)
	io.WriteString(nc, setLine("a", value)+"get a a a a a a\r\n")
	expect(t, nc, lineStored+strings.Repeat("VALUE a 0 10000\r\n"+value+"\r\n", 6)+lineEnd)
	if n := writes.Load(); n != 1 {
		t.Errorf("%d writes for four records", n)
	}
}

func TestWrongTransportGetsAHint(t *testing.T) {
	o := permissive(newModel())
	_, plainAddr := start(t, o)
	config := withTLS(t, &o)
	s, addr := start(t, o)
	if got := talk(t, addr, setLine("a", "1")); got != lineTLSRequired {
		t.Errorf("text: %q", got)
	}
	got := talkBinary(t, addr, requests(frame{opcode: opVersion}))
	if len(got) != 1 || got[0].status != statusForbidden || !strings.Contains(got[0].value, "TLS required") {
		t.Errorf("binary: %+v", got)
	}
	wantRefusals(t, s, map[string]uint64{"tls_required": 2})
	if err := tls.Client(dial(t, plainAddr), config).Handshake(); err == nil {
		t.Error("a handshake with a server that has no certificate succeeded")
	}
}

func TestClientCertificates(t *testing.T) {
	ca, other := securetest.NewCA(t), securetest.NewCA(t)
	var pool atomic.Pointer[x509.CertPool]
	for _, optional := range []bool{false, true} {
		pool.Store(ca.Pool())
		o := permissive(newModel())
		base := withTLS(t, &o)
		o.Security.ClientCAs, o.Security.ClientCertOptional = pool.Load, optional
		s, addr := start(t, o)
		served := func(cert tls.Certificate, cache tls.ClientSessionCache) bool {
			config := base.Clone()
			config.ClientSessionCache = cache
			config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
			nc := tls.Client(dial(t, addr), config)
			defer nc.Close()
			io.WriteString(nc, "version\r\nquit\r\n")
			got, _ := io.ReadAll(nc)
			return string(got) == versionLine
		}
		right, cache := ca.Issue(t, "app").TLS, tls.NewLRUClientSessionCache(1)
		got := []bool{
			served(tls.Certificate{}, nil), served(other.Issue(t, "app").TLS, nil),
			served(ca.IssueUntil(t, time.Now().Add(-time.Hour), "app").TLS, nil), served(right, cache), served(right, cache),
		}
		if want := []bool{optional, false, false, true, true}; !slices.Equal(got, want) {
			t.Errorf("optional %t: missing, wrong, expired, right and resumed are served: %v", optional, got)
		}
		if n := s.guard.census[transportMutualTLS][0].total.Load(); n != 2 || !optional && s.total(sslNewSessions) != 1 {
			t.Errorf("%d connections with a certificate, %d new sessions", n, s.total(sslNewSessions))
		}
		if pool.Store(other.Pool()); served(right, cache) {
			t.Error("a session outlived its authority")
		}
	}
}

func TestDrainUnderTLS(t *testing.T) {
	o := permissive(newModel())
	config := withTLS(t, &o)
	addr, stop, done := serving(t, o)
	stalled := dial(t, addr)
	stalled.Write([]byte{handshakeRecord})
	idle, _ := dialHeld(t, addr, config)
	half, below := dialHeld(t, addr, config)
	below.hold = true
	io.WriteString(half, "version\r\n")
	first := len(below.held)
	io.WriteString(half, setLine("a", "1"))
	below.Conn.Write(below.held[:first+10]) // half of the second record never arrives
	expect(t, half, versionLine)
	stop()
	eof(t, idle)
	expect(t, half, lineShuttingDown)
	eof(t, half)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// asking is a Store whose Execute waits, and then reports whether its client has given up.
type asking struct {
	session.Session
	abandoned func() bool
	entered   chan struct{}
	ask       chan chan bool
}

func (a *asking) Open(c session.Client) session.Session {
	a.abandoned = c.Abandoned
	return a
}

func (a *asking) Execute(ops []record.Op, results []record.Result) time.Duration {
	a.entered <- struct{}{}
	for answer := <-a.ask; answer != nil; answer = <-a.ask {
		answer <- a.abandoned()
	}
	return a.Session.Execute(ops, results)
}

func TestAbandonedUnderTLS(t *testing.T) {
	m := newModel()
	a := &asking{Session: m.Open(session.Client{}), entered: make(chan struct{}), ask: make(chan chan bool)}
	o := Options{Store: a}
	config := withTLS(t, &o)
	_, addr := start(t, o)
	abandoned := func() bool {
		answer := make(chan bool)
		a.ask <- answer
		return <-answer
	}
	nc, _ := dialHeld(t, addr, config)
	io.WriteString(nc, "get a\r\n")
	<-a.entered
	io.WriteString(nc, "get b\r\n")
	for range 2 { // the second check finds the input already read ahead
		if abandoned() {
			t.Error("a client that sends more counts as gone")
		}
	}
	a.ask <- nil
	<-a.entered // the input that was read ahead is not lost
	nc.CloseWrite()
	testwait.Until(t, "the end of the client is seen", abandoned)
	a.ask <- nil
	expect(t, nc, lineEnd+lineEnd)
}

func TestStrangersCannotKeepClientsOut(t *testing.T) {
	o := guarded(t, newModel())
	config := withTLS(t, &o)
	o.MaxConnections = 4
	s := NewServer(o)
	s.guard.admitWithin = time.Hour
	addr := serveWith(t, s, nil)
	var stalled []net.Conn
	for range o.MaxConnections {
		stalled = append(stalled, dial(t, addr))
		stalled[len(stalled)-1].Write([]byte{handshakeRecord, 3, 1})
	}
	for _, oldest := range stalled {
		nc := tls.Client(dial(t, addr), config)
		io.WriteString(nc, appLogin)
		expect(t, nc, lineStored)
		io.Copy(io.Discard, oldest)
	}
	if got, _ := io.ReadAll(dial(t, addr)); string(got) != tooMany {
		t.Errorf("a connection beyond the limit of authenticated ones got %q", got)
	}
}

func TestStrangersHaveADeadline(t *testing.T) {
	o := guarded(t, newModel())
	config := withTLS(t, &o)
	s := NewServer(o)
	s.guard.admitWithin = time.Hour
	addr := serveWith(t, s, nil)
	dial(t, addr).Close() // a health check
	silent, stalled := dial(t, addr), dial(t, addr)
	stalled.Write([]byte{handshakeRecord, 3, 1})
	anonymous, user := tls.Client(dial(t, addr), config), tls.Client(dial(t, addr), config)
	io.WriteString(anonymous, "mn\r\n")
	expect(t, anonymous, lineUnauthenticated)
	io.WriteString(user, appLogin)
	expect(t, user, lineStored)

	s.mu.Lock()
	s.guard.admitWithin = 0
	s.mu.Unlock()
	eof(t, silent)
	io.Copy(io.Discard, stalled)
	expect(t, anonymous, lineLoginLate)
	eof(t, anonymous)
	io.WriteString(user, "mn\r\n")
	expect(t, user, "MN\r\n")
	if got := refusalsOf(s, causeTLSHandshake); got > 1 || refusalsOf(s, causeUnauthenticated) != 2 {
		t.Errorf("health checks were counted: %d failed handshakes", got)
	}
}

func TestStrangersGetNoLargeBuffers(t *testing.T) {
	o := guarded(t, newModel())
	config := withTLS(t, &o)
	o.Security.TLSOptional, o.BufferBytes = true, 64<<20
	s, addr := start(t, o)

	// The base buffer ends inside a login, which is when a client's pipeline would get a larger one.
	const before = baseBuffer - len("set a 0 0 12345\r\n\r\n") - len("set auth 0 0 99\r\n")
	nc := dial(t, addr)
	io.WriteString(nc, setLine("a", strings.Repeat("x", before))+"set auth 0 0 99\r\n")
	expect(t, nc, lineTokenTooLong)
	io.WriteString(nc, strings.Repeat("x", 99)+"\r\nset auth 0 0 99\r\n")
	expect(t, nc, lineTokenFormat)
	if held, _ := s.Buffers(); held > 0 {
		t.Errorf("a stranger holds %d bytes of the request budget", held)
	}

	config.NextProtos = slices.Repeat([]string{string(bytes.Repeat([]byte("x"), 200))}, maxHandshakeBytes/200)
	if err := tls.Client(dial(t, addr), config).Handshake(); err == nil {
		t.Error("an oversized handshake succeeded")
	}
}
