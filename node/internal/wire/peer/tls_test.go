package peer

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/test/securetest"
	"kai/node/internal/test/testwait"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// mutual returns a configuration for both sides that presents own and accepts the certificates of ca.
func mutual(ca securetest.CA, own securetest.Certificate) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
		Certificates: []tls.Certificate{own.TLS}, ServerName: "node", RootCAs: ca.Pool(),
		ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: ca.Pool(),
	}
}

func newTLS(t testing.TB) *tls.Config {
	ca := securetest.NewCA(t)
	return mutual(ca, ca.Issue(t, "node"))
}

// serveOnLoopback runs a server until the test ends.
func serveOnLoopback(t *testing.T, o ServerOptions) (*Server, string) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	o.Identity, o.Handler = identity(serverID), newStore()
	s := NewServer(o)
	var serving sync.WaitGroup
	serving.Go(func() { _ = s.Serve(t.Context(), ln) })
	t.Cleanup(serving.Wait)
	return s, ln.Addr().String()
}

// dialOnLoopback runs a client until the test ends.
func dialOnLoopback(t *testing.T, addr string, config *tls.Config) *Client {
	c := NewClient(ClientOptions{
		Addr: addr, Node: serverID, Identity: identity(clientID), TLS: config, HandshakeTimeout: time.Minute,
	})
	var running sync.WaitGroup
	running.Go(func() { _ = c.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return c
}

func TestPeerPortCredentials(t *testing.T) {
	ca := securetest.NewCA(t)
	right := mutual(ca, ca.Issue(t, "node"))
	expired := mutual(ca, ca.IssueUntil(t, time.Now().Add(-time.Hour), "node"))
	anonymous := right.Clone()
	anonymous.Certificates = nil
	for name, c := range map[string]struct {
		client, server  *tls.Config
		acceptPlaintext bool
		refusal         string
	}{
		"right":                      {right, right, false, ""},
		"right while migrating":      {right, right, true, ""},
		"plaintext while migrating":  {nil, right, true, ""},
		"plaintext client":           {nil, right, false, "the receiving node requires TLS"},
		"plaintext server":           {right, nil, false, "the receiving node has no KAI_CLUSTER_SECRET"},
		"no client certificate":      {anonymous, right, false, "does not accept this node's credential"},
		"expired client certificate": {expired, right, false, "does not accept this node's credential"},
		"expired server certificate": {right, expired, false, "expired"},
		"wrong authority":            {newTLS(t), right, false, "unknown authority"},
		"wrong while migrating":      {newTLS(t), right, true, "unknown authority"},
	} {
		t.Run(name, func(t *testing.T) {
			server, addr := serveOnLoopback(t,
				ServerOptions{TLS: c.server, AcceptPlaintext: c.acceptPlaintext, HandshakeTimeout: time.Minute})
			r := &rig{client: dialOnLoopback(t, addr, c.client), server: server}
			if c.refusal == "" {
				r.connected(t)
				if status := r.ask(read("k")).status(); status != message.OK || r.client.Refusal() != nil {
					t.Errorf("status %v, refusal %v", status, r.client.Refusal())
				}
				return
			}
			testwait.Until(t, "both sides report two refusals", func() bool {
				return r.client.Refusal() != nil && server.Stats().Unauthenticated >= 2
			})
			if no := r.client.Refusal(); no.Code != Unauthenticated || !strings.Contains(no.Text, c.refusal) {
				t.Errorf("refusal %v, want %q", no, c.refusal)
			}
			if status := r.ask(read("k")).status(); status != message.Unreachable || server.Stats().Connects > 0 {
				t.Errorf("status %v, %d connections", status, server.Stats().Connects)
			}
		})
	}
}

// stall opens a connection that sends greeting and then nothing.
func stall(t *testing.T, addr string, greeting []byte) net.Conn {
	conn, err := net.Dial("tcp", addr)
	if err == nil {
		t.Cleanup(func() { _ = conn.Close() })
		_, err = conn.Write(greeting)
	}
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

func awaitClose(t *testing.T, conn net.Conn) {
	t.Helper()
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the server keeps the connection open")
	}
}

func TestStalledHandshakesKeepNoPeerOut(t *testing.T) {
	config := newTLS(t)
	server, addr := serveOnLoopback(t, ServerOptions{TLS: config, HandshakeTimeout: time.Hour, MaxConnections: 2})
	established := dialOnLoopback(t, addr, config)
	testwait.Until(t, "the first link is up", established.Healthy)
	const excess = 20
	for i := range maxHandshakes + excess {
		stall(t, addr, tlsGreeting[:i%len(tlsGreeting)])
	}
	testwait.Until(t, "the excess is closed", func() bool { return server.Stats().Refusals >= excess })
	testwait.Until(t, "the second link is up", dialOnLoopback(t, addr, config).Healthy)
	if delay := server.failures.Delay("127.0.0.1"); delay > 0 || established.Stats().Connects != 1 {
		t.Errorf("peers are delayed by %v, and the first connected %d times", delay, established.Stats().Connects)
	}
}

func TestStalledHandshakeTimesOut(t *testing.T) {
	_, addr := serveOnLoopback(t, ServerOptions{TLS: newTLS(t), HandshakeTimeout: 50 * time.Millisecond})
	awaitClose(t, stall(t, addr, nil))
	awaitClose(t, stall(t, addr, tlsGreeting))
}

func TestOversizedHandshakesAreRefusedAndThrottled(t *testing.T) {
	server, addr := serveOnLoopback(t, ServerOptions{TLS: newTLS(t), HandshakeTimeout: time.Hour})
	// Three full records of a client hello that claims 65,000 bytes.
	records := bytes.Repeat(append([]byte{0x16, 3, 1, 0x40, 0, 1, 0, 0xfd, 0xe8}, make([]byte, 0x4000-4)...), 3)
	testwait.Until(t, "the source is delayed", func() bool {
		awaitClose(t, stall(t, addr, records))
		return server.failures.Delay("127.0.0.1") > 0
	})
}

// tap is a Dialer that counts its connections' writes and looks for a text in them. Its connections are not the
// kernel's, so each write that it sees stands for one system call.
type tap struct {
	text   []byte
	writes atomic.Int64
	seen   atomic.Bool
}

type tapped struct {
	net.Conn
	tap *tap
}

func (p *tap) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	return tapped{conn, p}, err
}

func (c tapped) Write(b []byte) (int, error) {
	if c.tap.writes.Add(1); bytes.Contains(b, c.tap.text) {
		c.tap.seen.Store(true)
	}
	return c.Conn.Write(b)
}

func echo(value []byte) message.Request {
	q := read("k")
	q.Kind, q.Op, q.Timeout = message.Mutate, record.Op{Kind: record.Set, Value: value}, time.Minute
	return q
}

func TestBothLanesAreEncrypted(t *testing.T) {
	for _, config := range []*tls.Config{nil, newTLS(t)} {
		wire := &tap{text: []byte("a confidential value")}
		r := start(t, ClientOptions{TLS: config, Dialer: wire, BulkBytes: 1000},
			ServerOptions{TLS: config, Handler: newStore()}, false)
		testwait.Until(t, "the bulk lane carries a call", func() bool {
			r.ask(echo(wire.text)).status()
			r.ask(echo(bytes.Repeat(wire.text, 100))).status()
			return r.client.bulk.Stats().BytesOut > 2000
		})
		if wire.seen.Load() != (config == nil) {
			t.Errorf("TLS %t, value visible %t", config != nil, wire.seen.Load())
		}
	}
}

// tlsPair returns the two ends of a TLS connection.
func tlsPair(t *testing.T, dialer Dialer) (near, far *tlsConn) {
	config := newTLS(t)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	var accepting sync.WaitGroup
	accepting.Go(func() {
		if conn, err := ln.Accept(); err == nil {
			far, _ = handshakeTLS(conn, tls.Server, config)
		}
	})
	conn, err := dialer.DialContext(t.Context(), "tcp", ln.Addr().String())
	if err == nil {
		near, err = handshakeTLS(conn, tls.Client, config)
	}
	if accepting.Wait(); err != nil || far == nil {
		t.Fatal("no connection: ", err)
	}
	t.Cleanup(func() { _, _ = near.Close(), far.Close() })
	return near, far
}

func TestTLSBatchTakesOneWrite(t *testing.T) {
	wire := &tap{text: []byte("unused")}
	near, far := tlsPair(t, wire)
	before := wire.writes.Load()
	var reading sync.WaitGroup
	reading.Go(func() { _, _ = io.CopyN(io.Discard, far, writePiece) })
	if _, err := near.Write(make([]byte, writePiece)); err != nil || wire.writes.Load() != before+1 {
		t.Errorf("%d writes, error %v", wire.writes.Load()-before, err)
	}
	reading.Wait()
}

func TestTLSWriteDoesNotBlockAndResumes(t *testing.T) {
	near, far := tlsPair(t, new(net.Dialer))
	sent := make([]byte, 32<<20) // more than a socket takes
	_, _ = rand.Read(sent)
	n, err := near.TryWrite(sent)
	if err != nil || n == len(sent) {
		t.Fatalf("wrote %d bytes to a peer that does not read: %v", n, err)
	}
	var writing sync.WaitGroup
	defer writing.Wait()
	writing.Go(func() {
		more, _ := near.TryWrite(sent[n:])
		_, _ = near.Write(sent[n+more:])
		_ = near.CloseWrite()
	})
	if got, err := io.ReadAll(far); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("received %d of %d bytes, or others: %v", len(got), len(sent), err)
	}
}

func TestTLSCarriesConcurrentCallsOfAllSizes(t *testing.T) {
	config := newTLS(t)
	r := start(t, ClientOptions{TLS: config, MaxValue: 8 << 20, MaxQueueBytes: 64 << 20, Dead: time.Minute},
		ServerOptions{TLS: config, MaxValue: 8 << 20, Handler: newStore()}, false)
	var callers sync.WaitGroup
	for _, size := range []int{1, 100, 16<<10 - 1, 16 << 10, writePiece, writePiece + 1, 6 << 20} {
		callers.Go(func() {
			for i := range 4 {
				value := bytes.Repeat([]byte(strconv.Itoa(i)), size)
				o := r.ask(echo(value))
				r.client.Flush()
				if o.status() != message.OK || !bytes.Equal(o.reply.Result.Value, append([]byte("re:"), value...)) {
					t.Errorf("%d bytes: status %v, %d bytes back", size, o.reply.Status, len(o.reply.Result.Value))
				}
			}
		})
	}
	callers.Wait()
}

func BenchmarkReadOverTLS(b *testing.B) {
	benchmarkLinkWith(b, newTLS(b), 32, read("a key of thirty bytes, or so.."), false)
}
