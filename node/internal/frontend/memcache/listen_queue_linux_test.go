package memcache

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"kai/node/internal/base/limits"
	"kai/node/internal/lifecycle/idle"
	"kai/node/internal/test/testwait"
)

// listenLocally returns a listener whose socket a supervisor keeps, and a function that reports whether it is closed to
// new connections.
func listenLocally(t *testing.T) (ln net.Listener, closed func() bool) {
	t.Helper()
	var plain net.ListenConfig
	plain.SetMultipathTCP(false)
	ln, err := plain.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	supervisor, err := ln.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = ln.Close()
		_ = supervisor.Close()
	})
	return ln, func() bool { return hasFilter(t, supervisor) }
}

func hasFilter(t *testing.T, socket any) bool {
	t.Helper()
	var instructions uint32 // a length of 0 asks for that of the filter
	_ = rawConnOf(socket).Control(func(fd uintptr) {
		_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, fd, unix.SOL_SOCKET, unix.SO_GET_FILTER, 0,
			uintptr(unsafe.Pointer(&instructions)), 0)
		if errno != 0 {
			t.Error(errno)
		}
	})
	return instructions > 0
}

// A queue beyond the credit closes. No connect succeeds from then on, and the queued clients keep what they send.
func TestListenQueueBehindANodesWrappers(t *testing.T) {
	ln, closed := listenLocally(t)
	guarded := limits.GuardClients(ln, slog.New(slog.DiscardHandler))
	s := shedder{queue: newListenQueue(idle.NewListener(guarded.(idle.Socket))), credit: fullCredit}
	s.shedding.Store(true)
	var clients []net.Conn
	for range fullCredit {
		clients = append(clients, dial(t, ln.Addr().String()))
	}
	testwait.Until(t, "the queue is closed", func() bool { s.regulate(0); return closed() && s.queue.share == 0 })
	if nc, err := net.DialTimeout("tcp", ln.Addr().String(), 50*time.Millisecond); err == nil {
		_ = nc.Close()
		t.Error("a client has connected to a closed queue")
	}
	for _, nc := range clients {
		sendText(t, nc, quietSet)
		_ = nc.Close()
	}
	for range clients {
		nc, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		expect(t, nc, quietSet)
		_ = nc.Close()
		s.regulate(0)
	}
	dial(t, ln.Addr().String())
}

func TestListenQueueIsOpenedAfterACrash(t *testing.T) {
	ln, closed := listenLocally(t)
	q := newListenQueue(ln)
	if err := q.admit(0); err != nil || !closed() {
		t.Fatalf("the queue is not closed: %v", err)
	}
	if newListenQueue(ln); closed() {
		t.Error("the queue stays closed")
	}
}

// Chance fails this test less than once in 10^12 runs.
func TestListenQueueAdmitsAShare(t *testing.T) {
	ln, _ := listenLocally(t)
	q := newListenQueue(ln)
	if err := q.admit(0.25); err != nil {
		t.Fatal(err)
	}
	const attempts = 200
	var connected atomic.Int32
	var wg sync.WaitGroup
	for range attempts {
		wg.Go(func() {
			// TCP repeats an attempt after a second.
			if nc, err := net.DialTimeout("tcp", ln.Addr().String(), 900*time.Millisecond); err == nil {
				connected.Add(1)
				_ = nc.Close()
			}
		})
	}
	wg.Wait()
	if n := connected.Load(); n == 0 || n > attempts/2 {
		t.Errorf("%d of %d attempts succeeded", n, attempts)
	}
}

// startShedding starts a server, and makes it shed load until the test says otherwise.
func startShedding(ctx context.Context, t *testing.T, ln net.Listener) (*shedder, <-chan error) {
	s, done := NewServer(permissive(newModel())), make(chan error, 1)
	go func() { done <- s.Serve(ctx, ln) }()
	nc := dial(t, ln.Addr().String())
	defer func() { _ = nc.Close() }()
	sendText(t, nc, "get k\r\n")
	expect(t, nc, lineEnd)
	s.mu.Lock()
	shedder := &s.conns[1].owner.shedder
	s.mu.Unlock()
	at := monotonic() + int64(time.Hour)
	for range 100 {
		at += int64(wastingFor)
		shedder.noteRead(at, time.Second)
		shedder.noteWaste(at)
	}
	if !shedder.active() {
		t.Error("the server sheds no load")
	}
	return shedder, done
}

func TestStopOpensASupervisorsListenQueue(t *testing.T) {
	ln, closed := listenLocally(t)
	ctx, stop := context.WithCancel(t.Context())
	shedder, done := startShedding(ctx, t, ln)
	shedder.mu.Lock()
	err := shedder.queue.admit(0)
	shedder.mu.Unlock()
	if err != nil {
		t.Error(err)
	}
	stop()
	if err := <-done; err != nil || closed() {
		t.Errorf("Serve: %v; the queue is closed: %t", err, closed())
	}
}

func TestServerShedsLoadAndRecovers(t *testing.T) {
	ln, closed := listenLocally(t)
	ctx, stop := context.WithCancel(t.Context())
	shedder, done := startShedding(ctx, t, ln)
	if got := talk(t, ln.Addr().String(), "set k 0 0 1 noreply\r\nv\r\nversion\r\n"); got == "" {
		t.Error("a new connection was not served")
	}
	testwait.Until(t, "the shedding ends", func() bool {
		shedder.mu.Lock()
		defer shedder.mu.Unlock()
		shedder.lateAt, shedder.limitedAt = -int64(time.Hour), -int64(time.Hour)
		return !shedder.active() && !closed()
	})
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// An inherited filter would drop the handshake of a client that has lost its socket, and uses the same port again.
func TestConnectionsDoNotKeepTheFilter(t *testing.T) {
	ln, _ := listenLocally(t)
	q := newListenQueue(ln)
	if err := q.admit(0.999); err != nil {
		t.Fatal(err)
	}
	nc := dial(t, ln.Addr().String())
	testwait.Until(t, "the connection is queued", func() bool { return q.length() == 1 })
	ctx, stop := context.WithCancel(t.Context())
	s, done := NewServer(permissive(newModel())), make(chan error, 1)
	go func() { done <- s.Serve(ctx, ln) }()
	sendText(t, nc, "get k\r\n")
	expect(t, nc, lineEnd)
	s.mu.Lock()
	if hasFilter(t, s.conns[1].socket.nc) {
		t.Error("the accepted connection has the listener's filter")
	}
	s.mu.Unlock()
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// queueWrites fills the listen queue with clients that each send a noreply write and leave.
func queueWrites(t *testing.T, ln net.Listener, clients int) {
	t.Helper()
	for i := range clients {
		nc := dial(t, ln.Addr().String())
		sendText(t, nc, fmt.Sprintf("set k%d 0 0 1 noreply\r\nv\r\n", i))
		_ = nc.Close()
	}
	q := listenQueue{raw: rawConnOf(ln)}
	testwait.Until(t, "all clients are queued", func() bool { return q.length() == clients })
}

func TestStopServesTheListenQueue(t *testing.T) {
	const clients = 100
	ln, closed := listenLocally(t)
	queueWrites(t, ln, clients)
	ctx, stop := context.WithCancel(t.Context())
	stop()
	m := newModel()
	o := permissive(m)
	o.DrainTimeout = time.Hour
	if err := NewServer(o).Serve(ctx, ln); err != nil {
		t.Error(err)
	}
	if len(m.records) != clients || closed() {
		t.Errorf("%d of %d writes are applied; the supervisor's queue is closed: %t", len(m.records), clients, closed())
	}
}

// deafListener accepts nothing.
type deafListener struct {
	*net.TCPListener
	closed chan struct{}
}

func (l deafListener) Accept() (net.Conn, error) {
	<-l.closed
	return nil, net.ErrClosed
}

func (l deafListener) Close() error {
	close(l.closed)
	return l.TCPListener.Close()
}

func TestStopReportsTheConnectionsThatItCouldNotAccept(t *testing.T) {
	ln, _ := listenLocally(t)
	queueWrites(t, ln, 3)
	ctx, stop := context.WithCancel(t.Context())
	stop()
	var log strings.Builder
	o := permissive(newModel())
	o.DrainTimeout, o.Logger = time.Millisecond, slog.New(slog.NewTextHandler(&log, nil))
	if err := NewServer(o).Serve(ctx, deafListener{ln.(*net.TCPListener), make(chan struct{})}); err != nil {
		t.Error(err)
	}
	if !strings.Contains(log.String(), "connections=3") {
		t.Errorf("the log says: %s", &log)
	}
}

// Overload takes a while to show, in which a flood would fill the kernel's queue with many seconds of work.
func TestFloodClosesTheQueueOnceClientsGiveUp(t *testing.T) {
	ln, closed := listenLocally(t)
	m := newMeter()
	m.queue = newListenQueue(ln)
	queueWrites(t, ln, floodedQueue)
	if m.serve(1000, 0, time.Second, time.Second); closed() {
		t.Error("a burst of patient clients has closed the queue")
	}
	if m.serve(1, 100, time.Second, regulateEvery); closed() {
		t.Error("one impatient client has closed the queue")
	}
	if m.serve(floodWaste, 100, time.Second, floodWaste*regulateEvery); !closed() || m.active() {
		t.Errorf("closed: %t; shedding: %t", closed(), m.active())
	}
	if m.review(m.now); !closed() {
		t.Error("a sweep has opened the flooded queue")
	}
	nc, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	_ = nc.Close()
	if m.addCredit(m.now, -1); closed() {
		t.Error("the queue stays closed")
	}
}
