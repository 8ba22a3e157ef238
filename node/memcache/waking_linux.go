package memcache

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// queuedFor returns how long a connection that was just accepted has existed, to the kernel's tick, and whether it has
// received anything. The age is 0 if it is unknown.
func queuedFor(nc net.Conn) (age time.Duration, hasInput bool) {
	socket, ok := nc.(syscall.Conn)
	if !ok {
		return 0, false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0, false
	}
	_ = raw.Control(func(fd uintptr) {
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			// Nothing has been sent yet, so that time counts from the handshake.
			age, hasInput = time.Duration(info.Last_data_sent)*time.Millisecond, info.Bytes_received > 0
		}
	})
	return age, hasInput
}
