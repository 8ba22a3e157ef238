package main

import (
	"errors"
	"net"
	"testing"

	"kai/node/internal/test/testwait"
)

func TestBacklogIsVisibleAfterTheListenerIsClosed(t *testing.T) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	socket, err := l.File()
	if err = errors.Join(err, l.Close()); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = socket.Close() }()
	if hasBacklog(socket) {
		t.Error("a client waits before any has connected")
	}
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	testwait.Until(t, "the client is seen", func() bool { return hasBacklog(socket) })
}
