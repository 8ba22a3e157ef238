//go:build !linux

package memcache

import "time"

func (*socket) lastSent() (age time.Duration, pending, known bool) { return 0, false, false }
func (*socket) queuedFor() (age time.Duration, hasInput bool)      { return 0, false }
