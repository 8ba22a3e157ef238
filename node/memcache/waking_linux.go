package memcache

import (
	"net"
	"time"
)

// queuedFor returns how long a connection that was just accepted has existed, to the kernel's tick, and whether it has
// received anything. The age is 0 if it is unknown.
func queuedFor(nc net.Conn) (age time.Duration, hasInput bool) {
	info := tcpInfo(nc)
	if info == nil {
		return 0, false
	}
	// Nothing has been sent yet, so that time counts from the handshake.
	return time.Duration(info.Last_data_sent) * time.Millisecond, info.Bytes_received > 0
}
