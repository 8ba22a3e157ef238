package memcache

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// tcpInfo returns nil if nc is not an open TCP connection of the kernel.
func tcpInfo(nc net.Conn) (info *unix.TCPInfo) {
	sc, ok := nc.(syscall.Conn)
	if !ok {
		return nil
	}
	raw, err := sc.SyscallConn()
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
func (s *socket) lastSent() (age time.Duration, pending, known bool) {
	info := tcpInfo(s.nc)
	if info == nil {
		return 0, false, false
	}
	return time.Duration(info.Last_data_sent) * time.Millisecond, info.Unacked > 0 || info.Notsent_bytes > 0, true
}

// queuedFor returns how long a connection that was just accepted has existed, to the kernel's tick, and whether it has
// received anything. The age is 0 if it is unknown.
func (s *socket) queuedFor() (age time.Duration, hasInput bool) {
	info := tcpInfo(s.nc)
	if info == nil {
		return 0, false
	}
	// Nothing has been sent yet, so that time counts from the handshake.
	return time.Duration(info.Last_data_sent) * time.Millisecond, info.Bytes_received > 0
}
