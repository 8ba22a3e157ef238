package memcache

import (
	"sync/atomic"
	"time"
)

// The kernel dates unread input by its last data, and that of a Unix socket not at all. A command that has waited
// through a pause of the process may therefore be much older than it looks, but no older than the pause.

// pauses finds the pauses of the process, as gaps between two sweeps. Times are by monotonic.
type pauses struct {
	sweptAt     atomic.Int64
	from, until atomic.Int64 // of the last pause
}

const (
	// minPause is the shortest gap that counts.
	minPause = 2 * lookEvery
	// catchUp is how long after a pause input may still be unread because of it.
	catchUp = 2 * time.Second
)

func (p *pauses) sweep(now int64) {
	if last := p.sweptAt.Load(); last != 0 && now-last >= int64(minPause) {
		p.from.Store(last)
		p.until.Store(now)
	}
	p.sweptAt.Store(now)
}

// recent returns when the pause that has just ended can have begun, or 0. The sweep may not have noticed it yet.
func (p *pauses) recent(now int64) (from int64) {
	if last := p.sweptAt.Load(); last != 0 && now-last >= int64(minPause) {
		return last
	}
	if now-p.until.Load() < int64(catchUp) {
		return p.from.Load()
	}
	return 0
}

// earliestInput returns the earliest time at which the input that was just read can have arrived, if it may have waited
// through a pause, and otherwise 0.
func (c *conn) earliestInput(now int64) int64 {
	a := &c.arrival
	if a.idleSince == 0 { // it follows other input
		return c.earliest
	}
	earliest := c.owner.pauses.recent(now)
	if earliest == 0 {
		return 0
	}
	if a.later { // the socket was empty then; a first input may also have waited in the listen queue
		earliest = max(earliest, a.idleSince)
	}
	if age, _, known := c.socket.lastSent(); known && !a.later { // the time of the handshake
		earliest = max(earliest, now-int64(age))
	}
	if now-earliest < int64(lookEvery) {
		return 0
	}
	return earliest
}

// hiddenArrival implements session.Client.HiddenArrival. The time of the last command of plain TCP is exact.
func (c *conn) hiddenArrival() time.Duration {
	if c.earliest == 0 || len(c.entries) == 1 && c.r == c.w && c.socket.tls == nil && !c.socket.isUnix() {
		return 0
	}
	return time.Duration(c.earliest)
}
