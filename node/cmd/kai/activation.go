package main

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"syscall"

	"github.com/coreos/go-systemd/v22/activation"

	"kai/node"
	"kai/node/internal/base/unixsocket"
	"kai/node/internal/host/config"
)

const oneOfEach = "Kai takes one TCP socket and one Unix socket, for its clients; " +
	"give the socket unit at most one ListenStream= of each kind"

// passedSockets returns the client sockets that a supervisor has passed to this process. The caller keeps them open
// until the process exits, so that they outlive a restart of the node.
func passedSockets() ([]*os.File, error) {
	sockets := activation.Files(false)
	if len(sockets) > 2 {
		return nil, fmt.Errorf("LISTEN_FDS=%d: %s", len(sockets), oneOfEach)
	}
	kinds := map[bool]bool{}
	for _, socket := range sockets {
		isUnix, err := checkListening(int(socket.Fd()))
		if err != nil {
			return nil, fmt.Errorf("LISTEN_FDS: a passed descriptor is not a listening stream socket (%w); "+
				"use ListenStream= with a port or a path, and Accept=no", err)
		}
		if kinds[isUnix] {
			return nil, errors.New("LISTEN_FDS: " + oneOfEach)
		}
		kinds[isUnix] = true
	}
	return sockets, nil
}

func checkListening(fd int) (isUnix bool, err error) {
	addr, err := syscall.Getsockname(fd)
	if err != nil {
		return false, err
	}
	switch addr.(type) {
	case *syscall.SockaddrInet4, *syscall.SockaddrInet6:
	case *syscall.SockaddrUnix:
		isUnix = true
	default:
		return false, syscall.EAFNOSUPPORT
	}
	if kind, err := syscall.GetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_TYPE); kind != syscall.SOCK_STREAM {
		return false, cmp.Or(err, error(syscall.EPROTOTYPE))
	}
	if _, err := syscall.Getpeername(fd); err == nil {
		return false, syscall.EISCONN
	}
	return isUnix, nil
}

// listenOn returns listeners on copies of the sockets, and the value that they give KAI_LISTEN.
func listenOn(sockets []*os.File) (l node.Listeners, listen config.ListenAddr, err error) {
	var path string
	for _, socket := range sockets {
		ln, err := net.FileListener(socket)
		if err != nil {
			l.Close()
			return l, listen, fmt.Errorf("LISTEN_FDS: %w", err)
		}
		if tcp, ok := ln.Addr().(*net.TCPAddr); ok {
			addr := tcp.AddrPort()
			l.Clients, listen = ln, config.MakeListenAddr(netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port()))
		} else {
			l.Socket, path = ln, ln.Addr().String()
		}
	}
	return l, config.WithSocket(listen, path), nil
}

// hasBacklog reports whether a connection to a listening socket waits to be accepted. It is false after an error.
func hasBacklog(socket *os.File) bool {
	raw, err := socket.SyscallConn()
	return err == nil && unixsocket.HasBacklog(raw)
}
