package memcache

import (
	"net"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// rawConnOf returns nil if a connection or listener is not the kernel's.
func rawConnOf(socket any) syscall.RawConn {
	sc, ok := socket.(syscall.Conn)
	if !ok {
		return nil
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return nil
	}
	return raw
}

// tcpInfo returns nil if raw is not an open TCP socket.
func tcpInfo(raw syscall.RawConn) (info *unix.TCPInfo) {
	if raw == nil {
		return nil
	}
	var err error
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
	info := tcpInfo(rawConnOf(s.nc))
	if info == nil {
		return 0, false, false
	}
	return time.Duration(info.Last_data_sent) * time.Millisecond, info.Unacked > 0 || info.Notsent_bytes > 0, true
}

// queuedFor returns how long a connection that was just accepted has existed, to the kernel's tick, and whether it has
// received anything. The age is 0 if it is unknown.
func (s *socket) queuedFor() (age time.Duration, hasInput bool) {
	info := tcpInfo(rawConnOf(s.nc))
	if info == nil {
		return 0, false
	}
	// Nothing has been sent yet, so that time counts from the handshake.
	return time.Duration(info.Last_data_sent) * time.Millisecond, info.Bytes_received > 0
}

// inputAge returns the time since the connection last received data, to the kernel's tick, or 0 if that is unknown.
func (s *socket) inputAge() time.Duration {
	info := tcpInfo(rawConnOf(s.nc))
	if info == nil {
		return 0
	}
	return time.Duration(info.Last_data_recv) * time.Millisecond
}

// silenceBeforeClose returns the time between the last data of a client that has closed and its last segment. That is
// the close, unless the client has acknowledged a reply since.
func (s *socket) silenceBeforeClose() time.Duration {
	info := tcpInfo(rawConnOf(s.nc))
	if info == nil {
		return 0
	}
	return (time.Duration(info.Last_data_recv) - time.Duration(info.Last_ack_recv)) * time.Millisecond
}

// unread returns the bytes of input that the kernel holds.
func (s *socket) unread() (n int) {
	if raw := rawConnOf(s.nc); raw != nil {
		// Both calls fail only if the connection is closed.
		_ = raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.SIOCINQ) })
	}
	return n
}

// broken reports whether the connection has been reset, which is how a closed socket answers a reply.
func (s *socket) broken() bool {
	info := tcpInfo(rawConnOf(s.nc))
	return info != nil && info.State == unix.BPF_TCP_CLOSE
}

// disconnect makes the client's sends fail, but keeps the descriptor open. A Unix socket keeps its unread input. A TCP
// connection is reset, which discards that.
func (s *socket) disconnect() {
	if local, ok := s.nc.(*net.UnixConn); ok {
		_ = local.CloseRead() // it fails only if the connection has ended, like the calls below
	} else if raw := rawConnOf(s.nc); raw != nil {
		_ = raw.Control(func(fd uintptr) {
			none := unix.RawSockaddr{Family: unix.AF_UNSPEC} // see connect(2)
			_, _, _ = unix.Syscall(unix.SYS_CONNECT, fd, uintptr(unsafe.Pointer(&none)), unsafe.Sizeof(none))
		})
	}
}

// unsent returns the bytes of replies that the kernel holds because the client has no room for them.
func (s *socket) unsent() (n int) {
	request := uint(unix.SIOCOUTQNSD)
	if s.isUnix() {
		request = unix.SIOCOUTQ
	}
	if raw := rawConnOf(s.nc); raw != nil {
		_ = raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), request) }) // as in unread
	}
	return n
}

// limitUnsent makes writes wait once about unsentStep bytes are unsent, or restores the system's default.
func (s *socket) limitUnsent(on bool) {
	const defaultUnixBuffer = 104 << 10 // the kernel doubles it
	level, option, bytes := unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, 0
	if s.isUnix() {
		level, option, bytes = unix.SOL_SOCKET, unix.SO_SNDBUF, defaultUnixBuffer
	}
	if on {
		bytes = unsentStep
	}
	if raw := rawConnOf(s.nc); raw != nil {
		_ = raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), level, option, bytes) }) // as in unread
	}
}
