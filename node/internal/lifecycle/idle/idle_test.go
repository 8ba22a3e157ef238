package idle

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A command arrives on an open connection while the listener is paused, and so does a new connection.
func TestALateCommandCancelsTheStop(t *testing.T) {
	supervisor, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	check(t, err)
	defer func() { check(t, supervisor.Close()) }()
	file, err := supervisor.File()
	check(t, err)
	socket, err := net.FileListener(file)
	check(t, err)
	check(t, file.Close())
	l, accepted := NewListener(socket.(Socket)), make(chan net.Conn, 2)
	go func() {
		defer close(accepted)
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			accepted <- conn
		}
	}()
	connect := func() {
		conn, err := net.Dial("tcp", supervisor.Addr().String())
		check(t, err)
		t.Cleanup(func() { check(t, conn.Close()) })
	}

	var activity Activity
	var pauses atomic.Int32
	stops := Await(t.Context(), Options{
		After: 10 * time.Millisecond, Activity: &activity, Listeners: []*Listener{l},
		Logger: slog.New(slog.DiscardHandler),
		Alone:  func() bool { return true }, Settled: func() bool { return true },
		Probe: func(context.Context) error {
			if pauses.Load() == 1 {
				check(t, (<-accepted).Close()) // the listener has resumed
			}
			return nil
		},
		Connections: func() int {
			connect()
			if pauses.Add(1) > 1 {
				return 0
			}
			activity.Begin()
			activity.End()
			return 1
		},
	})
	check(t, l.Close())
	if _, more := <-accepted; !stops || more || pauses.Load() != 2 {
		t.Errorf("stops %t after %d pauses, and has accepted a connection in the last: %t", stops, pauses.Load(), more)
	}
	next, err := supervisor.Accept() // as the next start does
	check(t, err)
	check(t, next.Close())
}

func TestARunningCommandIsActivity(t *testing.T) {
	var a Activity
	a.Begin()
	if a.quietSince(a.mark()) {
		t.Error("quiet during a command")
	}
	seen := a.mark()
	a.End()
	if a.quietSince(seen) || !a.quietSince(a.mark()) {
		t.Error("the idle time does not begin at the end of the command")
	}
}

func TestOpenConnectionsPreventAStopOnlyIfAsked(t *testing.T) {
	for _, awaitClose := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			open := func() bool { return time.Since(began) < time.Hour }
			stops := Await(t.Context(), Options{
				After: time.Minute, Activity: &Activity{}, AwaitClose: awaitClose,
				Logger: slog.New(slog.DiscardHandler),
				Alone:  func() bool { return true }, Settled: func() bool { return true },
				Connections: func() int { return map[bool]int{true: 1}[open()] },
			})
			if !stops || open() == awaitClose {
				t.Errorf("AwaitClose %t: stops %t after %s", awaitClose, stops, time.Since(began))
			}
		})
	}
}
