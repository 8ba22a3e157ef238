package memcache

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/test/mutant"
	"kai/node/internal/test/testwait"
	"kai/node/record"
)

// oldSet returns a command that must not be applied if its client leaves.
func oldSet(size int, suffix string) string {
	return fmt.Sprintf("set k 0 0 %d%s\r\n%s\r\n", size, suffix, strings.Repeat("o", size))
}

// wakingServer has a spool, and a Store that starts when the test says so.
type wakingServer struct {
	*Server
	store  *starting
	addr   string
	config *tls.Config // nil for plaintext
}

func startWakingServer(t *testing.T, encrypted bool, change func(*Options)) wakingServer {
	w := wakingServer{store: &starting{started: make(chan struct{})}}
	o := permissive(newModel())
	o.AwaitStart, o.SpoolDir, o.SpoolBytes = w.store.await, t.TempDir(), func() int64 { return 1 << 30 }
	if encrypted {
		w.config, o.Security.TLSOptional = withTLS(t, &o), true
	}
	if change != nil {
		change(&o)
	}
	w.Server, w.addr = start(t, o)
	return w
}

func (w wakingServer) dial(t *testing.T) (nc net.Conn, socket *net.TCPConn) {
	socket = dial(t, w.addr)
	if w.config == nil {
		return socket, socket
	}
	secured := tls.Client(socket, w.config)
	if err := secured.Handshake(); err != nil {
		t.Fatal(err)
	}
	return secured, socket
}

func (w wakingServer) awaitHeld(t *testing.T, connections int32) {
	testwait.Until(t, "the request is held", func() bool { return w.store.calls.Load() >= connections })
}

// fillSocket repeats a command until the buffers of both sockets are full, so that a close cannot reach the server.
func fillSocket(t *testing.T, nc net.Conn, command string) {
	t.Helper()
	for {
		_ = nc.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
		if _, err := io.WriteString(nc, command); errors.Is(err, os.ErrDeadlineExceeded) {
			return
		} else if err != nil {
			t.Fatal(err)
		}
	}
}

// appliedNothing waits until the server has ended all connections, and checks that k has no value.
func appliedNothing(t *testing.T, s *Server, addr string) error {
	if got := talk(t, addr, "version\r\n"); got == "" { // the earlier connections have been accepted
		t.Fatal("no reply")
	}
	testwait.Until(t, "the connections end", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.conns) == 0
	})
	if got := talk(t, addr, "get k\r\n"); got != lineEnd {
		return fmt.Errorf("the Store holds %.30q", got)
	}
	return nil
}

// abandonLargePipeline closes a connection behind more commands than the server's socket can receive.
func abandonLargePipeline(t *testing.T, command string, encrypted bool, change func(*Options)) error {
	w := startWakingServer(t, encrypted, change)
	nc, socket := w.dial(t)
	fillSocket(t, nc, command)
	w.awaitHeld(t, 1)
	if encrypted { // a close with unread input, the session ticket, would be a reset
		_ = socket.CloseWrite()
		go func() { _, _ = io.Copy(io.Discard, socket) }()
	} else {
		_ = socket.Close()
	}
	close(w.store.started)
	return appliedNothing(t, w.Server, w.addr)
}

func TestAbandonedPipelineBeyondTheReceiveBuffer(t *testing.T) {
	yes := func() bool { return true }
	shared := func(order Order) func(*Options) { // a single server would apply noreply commands first
		return func(o *Options) { o.Order, o.Shared = order, yes }
	}
	set, quiet := oldSet(1000, ""), oldSet(1000, " noreply")
	mixed := "set other 0 0 1 noreply\r\nq\r\n" + set
	for name, c := range map[string]struct {
		command   string
		encrypted bool
		change    func(*Options)
	}{
		"sets":           {command: set},
		"small writes":   {command: oldSet(10, "")},
		"large values":   {command: oldSet(300_000, "")},
		"TLS":            {command: set, encrypted: true},
		"noreply":        {command: quiet, change: shared(Options{}.Order)},
		"key order":      {command: mixed, change: shared(OrderKey)},
		"strict order":   {command: mixed, change: shared(OrderStrict)},
		"a full spool":   {command: set, change: func(o *Options) { o.SpoolBytes = func() int64 { return 64 << 10 } }},
		"no spool":       {command: quiet, change: func(o *Options) { o.SpoolBytes = nil }},
		"a claiming get": {command: "mg k N60\r\n" + strings.Repeat("mn\r\n", 250)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if err := abandonLargePipeline(t, c.command, c.encrypted, c.change); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestMutantOfTheCloseBehindABacklog(t *testing.T) {
	story := func() error { return abandonLargePipeline(t, oldSet(1000, ""), false, nil) }
	mutant.Catch(t, "the Store holds", story, "memcache.Backlog")
}

func TestLargePipelineOfAWaitingClientIsServedInOrder(t *testing.T) {
	var request, want strings.Builder
	for i := range 6000 {
		value := fmt.Sprintf("%0*d", 1000+i%1000/999*200_000, i)
		fmt.Fprintf(&request, "set k 0 0 %d\r\n%s\r\nget k\r\n", len(value), value)
		fmt.Fprintf(&want, "STORED\r\nVALUE k 0 %d\r\n%s\r\nEND\r\n", len(value), value)
	}
	for _, encrypted := range []bool{false, true} {
		w := startWakingServer(t, encrypted, nil)
		nc, _ := w.dial(t)
		go func() { _, _ = io.WriteString(nc, request.String()) }()
		w.awaitHeld(t, 1)
		close(w.store.started)
		got := make([]byte, want.Len())
		if n, err := io.ReadFull(nc, got); err != nil || string(got) != want.String() {
			t.Fatalf("TLS %t: %d bytes of replies differ, and begin with %.200q: %v", encrypted, n, got, err)
		}
		sendText(t, nc, oldSet(1, ""))
		expect(t, nc, lineStored)
		w.spool.mu.Lock()
		if used := w.spool.used(); used != 0 {
			t.Errorf("TLS %t: the connection still has %d blocks of the spool", encrypted, used)
		}
		w.spool.mu.Unlock()
	}
}

// The server cannot find out whether these clients have closed, so it has to say that it applies nothing.
func TestBacklogBeyondItsBoundsIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		encrypted bool
		pause     time.Duration
		spool     int64
	}{
		"the spool":          {spool: 64 << 10},
		"the spool with TLS": {spool: 64 << 10, encrypted: true},
		"bytes":              {spool: 1 << 30},
		"time":               {spool: 1 << 30, pause: 5 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := startWakingServer(t, c.encrypted, func(o *Options) { o.SpoolBytes = func() int64 { return c.spool } })
			nc, _ := w.dial(t)
			commands := strings.Repeat(oldSet(1000, " noreply"), 40)
			sendText(t, nc, commands)
			go func() {
				for err := error(nil); err == nil; time.Sleep(c.pause) {
					_, err = io.WriteString(nc, commands)
				}
			}()
			w.awaitHeld(t, 1)
			close(w.store.started)
			expect(t, nc, lineBacklog)
			if err := appliedNothing(t, w.Server, w.addr); err != nil {
				t.Error(err)
			}
		})
	}
}

// The Store has started by the time that the server accepts the connections, so it holds none of them.
func TestConnectionsThatWaitedForTheProcess(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := ln.Addr().String()
	idle, small, large, waiting := dial(t, addr), dial(t, addr), dial(t, addr), dial(t, addr)
	sendText(t, small, oldSet(1, ""))
	_ = small.Close()
	sendText(t, waiting, "set other 0 0 1\r\nv\r\n")
	fillSocket(t, large, oldSet(1000, ""))
	_ = large.Close()

	o := permissive(newModel())
	o.AwaitStart = func(context.Context) (waited, started bool) { return false, true }
	o.SpoolDir, o.SpoolBytes = t.TempDir(), func() int64 { return 1 << 30 }
	s, done := NewServer(o), make(chan struct{})
	go func() {
		defer close(done)
		_ = s.Serve(t.Context(), ln)
	}()
	t.Cleanup(func() { <-done })

	expect(t, waiting, lineStored)
	_ = waiting.Close()
	sendText(t, idle, "set other 0 0 1\r\nv\r\n")
	_ = idle.CloseWrite()
	expect(t, idle, lineStored)
	if err := appliedNothing(t, s, addr); err != nil {
		t.Error(err)
	}
}

// A held request keeps its read buffer, so the next large one reaches AwaitStart only after the Store has started.
func TestConnectionThatWaitedForTheBufferOfAHeldOne(t *testing.T) {
	w := startWakingServer(t, false, func(o *Options) {
		await, first := o.AwaitStart, make(chan struct{}, 1)
		o.BufferBytes, o.AwaitStart = 1, func(ctx context.Context) (waited, started bool) {
			select {
			case first <- struct{}{}:
				return await(ctx)
			default:
				return false, true
			}
		}
	})
	held, second := dial(t, w.addr), dial(t, w.addr)
	sendText(t, held, strings.Replace(oldSet(40_000, ""), "set k", "set other", 1))
	w.awaitHeld(t, 1)
	sendText(t, second, oldSet(40_000, ""))
	_ = second.Close()
	testwait.Until(t, "the second request waits for a buffer", func() bool {
		_, waiting := w.Buffers()
		return waiting == 1
	})
	close(w.store.started)
	expect(t, held, lineStored)
	_ = held.Close()
	if err := appliedNothing(t, w.Server, w.addr); err != nil {
		t.Error(err)
	}
}

// The wait ends before the Store has started, and the client leaves while its noreply command is retried.
func TestHeldNoreplyCommandIsNotRetriedAfterAClose(t *testing.T) {
	m, tries := newModel(), 0
	var client atomic.Pointer[net.TCPConn]
	m.fail = func(op *record.Op) (record.Result, bool) {
		if !op.Mutates() {
			return record.Result{}, false
		}
		_ = client.Load().Close()
		tries++
		return record.Result{Status: record.Unavailable}, tries < 20
	}
	o := permissive(m)
	o.AwaitStart = func(context.Context) (waited, started bool) { return true, false }
	s, addr := start(t, o)
	client.Store(dial(t, addr))
	sendText(t, client.Load(), oldSet(1, " noreply"))
	if err := appliedNothing(t, s, addr); err != nil {
		t.Error(err)
	}
}
