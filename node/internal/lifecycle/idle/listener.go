package idle

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// Socket is a listener whose Accept can be interrupted. Those of package net implement it.
type Socket interface {
	net.Listener
	SetDeadline(time.Time) error
}

// Listener can stop accepting without ending the server that uses it. New connections then wait in the kernel's
// backlog. One goroutine may call Accept.
type Listener struct {
	Socket
	// Accept sends on parked when it has been interrupted, and then waits for resumed.
	parked, resumed chan struct{}
	closed          chan struct{}
	closing         sync.Once
}

// NewListener wraps a socket.
func NewListener(s Socket) *Listener {
	return &Listener{
		Socket: s, parked: make(chan struct{}, 1), resumed: make(chan struct{}, 1), closed: make(chan struct{}),
	}
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Socket.Accept()
		if !errors.Is(err, os.ErrDeadlineExceeded) && !errors.Is(err, net.ErrClosed) {
			return conn, err
		}
		l.parked <- struct{}{}
		select {
		case <-l.resumed:
		case <-l.closed:
			return nil, net.ErrClosed
		}
	}
}

// SyscallConn gives access to the socket, if the wrapped listener does.
func (l *Listener) SyscallConn() (syscall.RawConn, error) {
	if s, ok := l.Socket.(syscall.Conn); ok {
		return s.SyscallConn()
	}
	return nil, errors.ErrUnsupported
}

// pause returns true once the server has taken its last connection, so that it counts all that were accepted.
func (l *Listener) pause(ctx context.Context) bool {
	if l.SetDeadline(time.Unix(1, 0)) != nil {
		return false
	}
	select {
	case <-l.parked:
		return true
	case <-ctx.Done():
		return false
	}
}

func (l *Listener) resume() {
	_ = l.SetDeadline(time.Time{}) // it fails only if the socket is closed
	l.resumed <- struct{}{}
}

// Withdraw closes this process's descriptor of the socket, while the server keeps its connections. If a supervisor has
// another descriptor, new connections wait there for the next start. Otherwise they are refused.
func (l *Listener) Withdraw() {
	_ = l.Socket.Close() // closing twice is harmless
}

// Close implements net.Listener.
func (l *Listener) Close() error {
	l.closing.Do(func() { close(l.closed) })
	l.Withdraw()
	return nil
}
