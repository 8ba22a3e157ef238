package main

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"kai/node"
)

// firstPassedFile is the descriptor of the first socket that a supervisor passes; see sd_listen_fds(3).
const firstPassedFile = 3

// passedSocket returns the client socket that a supervisor has passed to this process, or nil. The caller keeps it
// open until the process exits, so that it outlives a restart of the node.
func passedSocket(environ map[string]string) (*os.File, error) {
	count := environ["LISTEN_FDS"]
	if count == "" || count == "0" || environ["LISTEN_PID"] != strconv.Itoa(os.Getpid()) {
		return nil, nil //nolint:nilnil // most nodes bind their own socket
	}
	if count != "1" {
		return nil, fmt.Errorf("LISTEN_FDS=%s: Kai takes one socket, for its clients; "+
			"give the socket unit exactly one ListenStream=", count)
	}
	if err := checkListening(firstPassedFile); err != nil {
		return nil, fmt.Errorf("LISTEN_FDS: the passed descriptor is not a listening TCP socket (%w); "+
			"use ListenStream= with a port, and Accept=no", err)
	}
	syscall.CloseOnExec(firstPassedFile)
	return os.NewFile(firstPassedFile, "the client socket"), nil
}

func checkListening(fd int) error {
	addr, err := syscall.Getsockname(fd)
	if err != nil {
		return err
	}
	switch addr.(type) {
	case *syscall.SockaddrInet4, *syscall.SockaddrInet6:
	default:
		return syscall.EAFNOSUPPORT
	}
	if kind, err := syscall.GetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_TYPE); kind != syscall.SOCK_STREAM {
		return cmp.Or(err, error(syscall.EPROTOTYPE))
	}
	if _, err := syscall.Getpeername(fd); err == nil {
		return syscall.EISCONN
	}
	return nil
}

// listenOn returns a listener on a copy of socket, and c with its address in place of KAI_LISTEN.
func listenOn(socket *os.File, c node.Config) (net.Listener, node.Config, error) {
	l, err := net.FileListener(socket)
	if err != nil {
		return nil, c, fmt.Errorf("LISTEN_FDS: %w", err)
	}
	addr := l.Addr().(*net.TCPAddr).AddrPort() //nolint:forcetypeassert // passedSocket has checked it
	c.Listen = node.MakeListenAddr(netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port()))
	return l, c, nil
}

// hasBacklog reports whether a connection to a listening socket waits to be accepted. It is false after an error.
func hasBacklog(socket *os.File) (waits bool) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}
	_ = raw.Control(func(fd uintptr) {
		fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		_, err := unix.Poll(fds, 0)
		waits = err == nil && fds[0].Revents&unix.POLLIN != 0
	})
	return waits
}
