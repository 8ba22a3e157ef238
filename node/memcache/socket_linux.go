package memcache

import (
	"syscall"
	"time"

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

// unread reports whether the kernel holds input that has not been read.
func (s *socket) unread() bool {
	var n int
	if raw := rawConnOf(s.nc); raw != nil {
		// Both calls fail only if the connection is closed.
		_ = raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.SIOCINQ) })
	}
	return n > 0
}

// broken reports whether the connection has been reset, which is how a closed socket answers a reply.
func (s *socket) broken() bool {
	info := tcpInfo(rawConnOf(s.nc))
	return info != nil && info.State == unix.BPF_TCP_CLOSE
}

// probeWait outlasts a delayed acknowledgement.
const probeWait = time.Second

// stillReads tells a half-close from a close, without a reply. It sends one byte of urgent data, which TCP keeps out of
// the stream that the client reads. An open socket acknowledges it, and a closed one answers with a reset.
func (s *socket) stillReads() bool {
	raw := rawConnOf(s.nc)
	if raw == nil {
		return false
	}
	var err error
	send := func(fd uintptr) { err = unix.Send(int(fd), []byte{'\n'}, unix.MSG_OOB|unix.MSG_NOSIGNAL) }
	if raw.Control(send) != nil || err != nil {
		return false
	}
	for end := time.Now().Add(probeWait); time.Now().Before(end); time.Sleep(queueTick) {
		info := tcpInfo(raw)
		if info == nil || info.State == unix.BPF_TCP_CLOSE {
			return false
		}
		if info.Unacked == 0 && info.Notsent_bytes == 0 {
			return true
		}
	}
	return false
}
