package secure

import (
	"errors"
	"io"
	"net"
	"syscall"
)

// handshakeRecord is the first byte of every TLS connection. No memcache, peer or HTTP request starts with it.
const handshakeRecord = 0x16

// StartsWithTLS waits for the first byte of conn, as FirstByte does, and reports whether a TLS handshake starts there.
func StartsWithTLS(conn net.Conn) (bool, error) {
	first, err := FirstByte(conn)
	return first == handshakeRecord, err
}

// FirstByte waits for the next byte of conn and leaves it in the socket, so that a plaintext connection can still be
// served from the bare socket. It respects conn's read deadline. conn must be a syscall.Conn.
func FirstByte(conn net.Conn) (byte, error) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return 0, errors.ErrUnsupported
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0, err
	}
	var first [1]byte
	var n int
	var recvErr error
	err = raw.Read(func(fd uintptr) bool {
		for recvErr = syscall.EINTR; recvErr == syscall.EINTR; {
			n, _, recvErr = syscall.Recvfrom(int(fd), first[:], syscall.MSG_PEEK)
		}
		return recvErr != syscall.EAGAIN
	})
	switch {
	case err != nil:
		return 0, err
	case recvErr != nil:
		return 0, recvErr
	case n == 0:
		return 0, io.EOF
	}
	return first[0], nil
}
