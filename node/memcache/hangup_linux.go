package memcache

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// tcpInfo returns nil if nc is not an open TCP connection of the kernel.
func tcpInfo(nc net.Conn) (info *unix.TCPInfo) {
	socket, ok := nc.(syscall.Conn)
	if !ok {
		return nil
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return nil
	}
	_ = raw.Control(func(fd uintptr) {
		if info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err != nil {
			info = nil
		}
	})
	return info
}

// lastSent returns the time since the connection last sent data or, if it has sent none, since its handshake. pending
// is true if the peer has not acknowledged everything that was written.
func lastSent(nc net.Conn) (age time.Duration, pending, known bool) {
	info := tcpInfo(nc)
	if info == nil {
		return 0, false, false
	}
	return time.Duration(info.Last_data_sent) * time.Millisecond, info.Unacked > 0 || info.Notsent_bytes > 0, true
}
