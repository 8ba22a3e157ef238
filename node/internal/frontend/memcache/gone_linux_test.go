package memcache

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"kai/node/internal/base/rawio"
	"kai/node/internal/replication/session"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/testwait"
	"kai/node/record"
)

const (
	lineGone = notApplied + detailGone + "\r\n"
	olderSet = "set k 0 0 5\r\nolder\r\n"
	quietSet = "set k 0 0 5 noreply\r\nquiet\r\n"
)

// stepped is a connection that runs only during resume, so that a test can pause its node.
type stepped struct {
	*conn
	model  *model
	tcp    *net.TCPConn
	client net.Conn // tcp, or TLS over it
}

// transports are the ways in which a client connects.
var transports = []string{"plaintext", "TLS", "PROXY"}

func newStepped(t *testing.T, transport string, change func(*Options)) *stepped {
	t.Helper()
	m := newModel()
	o := permissive(m)
	if change != nil {
		change(&o)
	}
	client, accepted := socketPair(t)
	s := &stepped{model: m, tcp: client.(*net.TCPConn), client: client}
	switch transport {
	case "TLS":
		secured := tls.Client(client, withTLS(t, &o))
		s.client = secured
		go func() { _ = secured.Handshake() }() // a failure shows on the server's side
	case "PROXY":
		const header = "PROXY UNKNOWN\r\n"
		sendText(t, client, header)
		o.Client = func(nc net.Conn) (net.Addr, error) {
			_, err := io.ReadFull(nc, make([]byte, len(header)))
			return nc.RemoteAddr(), err
		}
	}
	s.conn = newConn(NewServer(o), accepted)
	s.owner = &listening{server: s.server, ctx: t.Context()}
	s.input.idleSince = monotonic()
	if s.server.guard != nil {
		s.watch(t.Context())
	}
	if !s.identify() || !s.negotiate() {
		t.Fatal("the connection is not served")
	}
	return s
}

// resume runs the connection until it waits for its client, or ends.
func (s *stepped) resume() {
	_ = s.socket.poll(func() rawio.Then { // the replies show a failure
		if s.step() == rawio.Again {
			return rawio.Again
		}
		return rawio.End
	})
}

// establish completes one request.
func (s *stepped) establish(t *testing.T) {
	t.Helper()
	sendText(t, s.client, "get k\r\n")
	testwait.Until(t, "the request is read", func() bool { s.resume(); return s.session != nil })
	expect(t, s.client, lineEnd)
}

// age sends a request, and returns once it has been in the socket for longWait.
func (s *stepped) age(t *testing.T, request string) {
	t.Helper()
	sendText(t, s.client, request)
	sent := time.Now()
	testwait.Until(t, "the request is old", func() bool {
		age := s.socket.inputAge()
		return min(age, time.Since(sent)) >= longWait
	})
}

func (s *stepped) halfClose(t *testing.T) {
	t.Helper()
	if err := s.tcp.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "the close has arrived", s.socket.peerClosed)
}

// finish resumes the connection, and compares its replies and the value of k, which is empty if k is missing.
func (s *stepped) finish(replies, value string) error {
	s.resume()
	s.close()
	got, _ := io.ReadAll(s.client) // a reset ends the replies too
	results := make([]record.Result, 1)
	s.model.Open(session.Client{}).Execute([]record.Op{{Kind: record.Get, Key: []byte("k")}}, results)
	if stored := string(results[0].Value); stored != value {
		return fmt.Errorf("the Store holds %q, want %q", stored, value)
	}
	if string(got) != replies {
		return fmt.Errorf("got %.300q, want %.300q", got, replies)
	}
	return nil
}

func TestCommandsThatWaitedInTheSocket(t *testing.T) {
	for _, c := range []struct{ name, request, replies, value string }{
		{"set", olderSet, lineStored, "older"},
		{"flush_all", quietSet + "flush_all\r\n", lineOK, ""},
		{"noreply", quietSet, "", "quiet"},
		{"mixed", quietSet + olderSet + "get k\r\n", lineStored + "VALUE k 0 5\r\nolder\r\n" + lineEnd, "older"},
		{"buffered", "get k\r\n" + olderSet + "quit\r\n", lineEnd + lineStored, "older"},
	} {
		for _, transport := range transports {
			for _, established := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%s/established=%t", c.name, transport, established), func(t *testing.T) {
					t.Parallel()
					s := newStepped(t, transport, nil)
					if established {
						s.establish(t)
					}
					s.age(t, c.request)
					s.halfClose(t)
					if err := s.finish(c.replies, c.value); err != nil {
						t.Error(err)
					}
				})
			}
		}
	}
}

// A load of several reads is carried out after a pause, whether its client still reads or has closed.
func TestLoadThatWaitedInTheSocket(t *testing.T) {
	for _, transport := range transports {
		t.Run(transport, func(t *testing.T) {
			t.Parallel()
			sets, n := longPipeline(olderSet)
			s := newStepped(t, transport, nil)
			s.establish(t)
			s.age(t, sets)
			s.halfClose(t)
			if err := s.finish(strings.Repeat(lineStored, n), "older"); err != nil {
				t.Errorf("half-closed: %v", err)
			}
			if err := closeBehindLoad(t, transport); err != nil {
				t.Errorf("closed: %v", err)
			}
		})
	}
}

func TestPatientClientIsServedAfterAPause(t *testing.T) {
	s := newStepped(t, "plaintext", func(o *Options) { o.RequestTimeout = time.Nanosecond })
	s.establish(t)
	s.age(t, olderSet)
	if err := s.finish(lineStored, "older"); err != nil {
		t.Error(err)
	}
}

func TestHalfClosedLoadIsNotJudgedByItsOwnCommands(t *testing.T) {
	sets, n := longPipeline(olderSet)
	s := newStepped(t, "plaintext", func(o *Options) { o.Store = sluggish{o.Store} })
	sendText(t, s.client, sets)
	s.halfClose(t)
	if err := s.finish(strings.Repeat(lineStored, n), "older"); err != nil {
		t.Error(err)
	}
}

// sluggish is a Store that reports a long time for each group.
type sluggish struct{ Store }

func (s sluggish) Open(c session.Client) session.Session { return sluggishSession{s.Store.Open(c)} }

type sluggishSession struct{ session.Session }

func (s sluggishSession) Execute(ops []record.Op, results []record.Result) time.Duration {
	s.Session.Execute(ops, results)
	return longWait
}

func TestPipelineContinuesAfterAReset(t *testing.T) {
	var s *stepped
	s = newStepped(t, "plaintext", func(o *Options) {
		o.Store = sluggish{hooked{o.Store.(*model), func([]record.Op, []record.Result) {
			_ = s.tcp.SetLinger(0)
			_ = s.tcp.Close()
			testwait.Until(t, "the reset has arrived", s.socket.broken)
		}}}
	})
	sendText(t, s.client, quietSet+"append k 0 0 1\r\n!\r\n")
	testwait.Until(t, "the request is read", func() bool { s.resume(); return s.session != nil })
	if err := s.finish("", "quiet!"); err != nil {
		t.Error(err)
	}
}

func closeBehindASlowLogin(t *testing.T) error {
	file := newUserFile(t, "app:pw\n")
	s := newStepped(t, "plaintext", func(o *Options) {
		o.Security.Users, o.RequestTimeout = file.Load, time.Nanosecond
		o.Shared = func() bool { return true }
	})
	sendText(t, s.client, "set auth 0 0 6\r\napp pw\r\n"+quietSet+olderSet)
	s.halfClose(t)
	return s.finish(lineStored+lineGone, "quiet")
}

func TestCommandsBehindASlowLogin(t *testing.T) {
	if err := closeBehindASlowLogin(t); err != nil {
		t.Error(err)
	}
}

func TestMutantOfNoreplyBehindASlowLogin(t *testing.T) {
	mutant.Catch(t, "the Store holds", func() error { return closeBehindASlowLogin(t) }, "memcache.NoreplyOfGoneClient")
}
