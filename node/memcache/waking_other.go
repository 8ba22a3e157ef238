//go:build !linux

package memcache

import (
	"net"
	"time"
)

// queuedFor cannot find out how long a connection has waited here.
func queuedFor(net.Conn) (age time.Duration, hasInput bool) { return 0, false }
