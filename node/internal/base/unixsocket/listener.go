package unixsocket

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"kai/node/internal/base/beat"
)

// watchInterval is the time between two checks of a socket's path.
const watchInterval = time.Second

// listener accepts on the socket that it has bound last. It leaves its path alone if that has become the socket of
// another process.
type listener struct {
	path string
	mode fs.FileMode

	mu       sync.Mutex
	socket   *net.UnixListener
	file     fs.FileInfo
	deadline time.Time
	closed   bool
}

func (l *listener) current() *net.UnixListener {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.socket
}

func (l *listener) Addr() net.Addr { return l.current().Addr() }

func (l *listener) Accept() (net.Conn, error) {
	for {
		socket := l.current()
		if conn, err := socket.Accept(); err == nil || socket == l.current() {
			return conn, err
		}
	}
}

func (l *listener) SetDeadline(t time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.deadline = t
	return l.socket.SetDeadline(t)
}

// SyscallConn returns a connection whose Control follows the listener to a new socket.
func (l *listener) SyscallConn() (syscall.RawConn, error) {
	raw, err := l.current().SyscallConn()
	return rawConn{raw, l}, err
}

type rawConn struct {
	syscall.RawConn
	l *listener
}

func (c rawConn) Control(f func(fd uintptr)) error {
	raw, err := c.l.current().SyscallConn()
	if err != nil {
		return err
	}
	return raw.Control(f)
}

func (l *listener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.socket.SetUnlinkOnClose(!l.closed && isAt(l.path, l.file)) // while it is open, no other file can have its inode
	l.closed = true
	return l.socket.Close()
}

func isAt(path string, file fs.FileInfo) bool {
	now, err := os.Lstat(path)
	return err == nil && os.SameFile(now, file)
}

// restore binds the path again if it no longer leads to the socket. It first lets the server accept the connections
// that are queued on the old one.
func (l *listener) restore() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || isAt(l.path, l.file) {
		return nil
	}
	if raw, err := l.socket.SyscallConn(); err == nil && HasBacklog(raw) {
		return errors.New("connections are still queued on the old socket")
	}
	socket, file, err := bind(l.path, l.mode)
	if err != nil {
		return err
	}
	old := l.socket
	l.socket, l.file = socket, file
	old.SetUnlinkOnClose(false)
	return errors.Join(socket.SetDeadline(l.deadline), old.Close())
}

// Watch keeps a socket reachable until ctx ends, even if a cleaner of temporary files removes it. After each check it
// reports why clients cannot connect, or nil. It can bind again only a socket that Listen has created.
func Watch(ctx context.Context, ln net.Listener, report func(error)) {
	path := ln.Addr().String()
	var check func() error
	if l, ok := ln.(*listener); ok {
		check = l.restore
	} else if file, err := os.Lstat(path); err == nil {
		check = func() error {
			if isAt(path, file) {
				return nil
			}
			return errors.New("restart the supervisor's socket")
		}
	} else {
		return // the path is abstract, or in another mount namespace
	}
	for beat.Wait(ctx, watchInterval) {
		err := check()
		if err != nil {
			err = fmt.Errorf("%s was removed or replaced: %w", path, err)
		}
		report(err)
	}
}
