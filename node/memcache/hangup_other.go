//go:build !linux

package memcache

import (
	"net"
	"time"
)

func lastSent(net.Conn) (age time.Duration, pending, known bool) { return 0, false, false }
