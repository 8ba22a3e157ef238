// Package unixsocket names and binds the Unix socket of a node's clients.
package unixsocket

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Scheme precedes the path of a socket in an address.
const Scheme = "unix:"

// MaxPath is the length of the longest path that the system can bind.
const MaxPath = len(unix.RawSockaddrUnix{}.Path) - 1

// Path returns the path in an address of the forms unix:PATH, unix://PATH, /PATH and ./PATH. The path must contain a
// slash, because unix:11211 is a host and a port.
func Path(addr string) (path string, ok bool) {
	path, named := strings.CutPrefix(addr, Scheme)
	if named {
		path = strings.TrimPrefix(path, "//")
		return path, strings.Contains(path, "/")
	}
	return path, strings.HasPrefix(path, "/") && !strings.HasPrefix(path, "//") ||
		strings.HasPrefix(path, "./") || strings.HasPrefix(path, "../")
}

// Listen creates a socket with the given permissions, whatever the umask. It replaces a socket on which no process
// listens, and nothing else. Closing the listener removes the file.
func Listen(path string, mode fs.FileMode) (net.Listener, error) {
	socket, file, err := bind(path, mode)
	if err != nil {
		return nil, err
	}
	return &listener{path: path, mode: mode, socket: socket, file: file}, nil
}

func bind(path string, mode fs.FileMode) (*net.UnixListener, fs.FileInfo, error) {
	if err := removeStale(path); err != nil {
		return nil, nil, err
	}
	// Linux gives the file the mode of its descriptor, so no other user can connect before the chmod below.
	private := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) { _ = unix.Fchmod(int(fd), 0o600) }) // other systems refuse this
	}}
	l, err := private.Listen(context.Background(), "unix", path)
	if err != nil {
		return nil, nil, fmt.Errorf("%w; use a path in an existing directory that this user can write to", err)
	}
	file, err := os.Lstat(path)
	if err = errors.Join(err, os.Chmod(path, mode)); err != nil {
		return nil, nil, errors.Join(fmt.Errorf("%w; use a file system that has permissions", err), l.Close())
	}
	return l.(*net.UnixListener), file, nil //nolint:forcetypeassert // see the network
}

// removeStale removes the socket that a crash has left. Only a refused connection shows that a socket is unused.
func removeStale(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return nil // the bind reports anything other than a missing file
	}
	if info.Mode().Type() != fs.ModeSocket {
		return fmt.Errorf("%s exists and is not a socket; remove it, or use another path", path)
	}
	conn, err := net.DialTimeout("unix", path, time.Second)
	if err == nil {
		_ = conn.Close()
	}
	switch {
	case err == nil || errors.Is(err, syscall.EAGAIN): // the latter is a full listen queue
		return fmt.Errorf("another process listens on %s; stop it, or use another path", path)
	case errors.Is(err, syscall.ECONNREFUSED):
		err = os.Remove(path)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot replace the socket %s: %w; remove it if no process uses it", path, err)
	}
	return nil
}

// HasBacklog reports whether a connection to a listener of any kind waits to be accepted. It is false after an error.
func HasBacklog(listener syscall.RawConn) (waits bool) {
	_ = listener.Control(func(fd uintptr) {
		fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		_, err := unix.Poll(fds, 0)
		for err == syscall.EINTR {
			_, err = unix.Poll(fds, 0)
		}
		waits = err == nil && fds[0].Revents&unix.POLLIN != 0
	})
	return waits
}
