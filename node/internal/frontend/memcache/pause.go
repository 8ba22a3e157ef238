package memcache

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"

	"kai/node/internal/base/beat"
)

// The kernel dates unread input by its last data, and that of a Unix socket not at all. A command that has waited
// through a pause may therefore be much older than it looks, but no older than the pause.

// pauses finds the times in which connections were not served, because the process was stopped or overloaded. They are
// the gaps between two turns of a goroutine that waits for the processor as a connection does. Times are by monotonic.
type pauses struct {
	turnAt      atomic.Int64
	from, until atomic.Int64 // of the last pause
}

const (
	// minPause is the shortest gap that counts.
	minPause = 2 * lookEvery
	// catchUp is how long after a pause input may still be unread because of it.
	catchUp = 2 * time.Second
)

// watch takes turns until ctx ends.
func (p *pauses) watch(ctx context.Context) {
	for beat.Wait(ctx, lookEvery) {
		runtime.Gosched() // a timer's goroutine runs next, but that of a readable socket joins the queue
		p.turn(monotonic())
	}
	p.turnAt.Store(0) // the missing turns are no pause
}

func (p *pauses) turn(now int64) {
	if last := p.turnAt.Load(); last != 0 && now-last >= int64(minPause) {
		p.from.Store(last)
		p.until.Store(now)
	}
	p.turnAt.Store(now)
}

// recent returns when the pause that has just ended can have begun, or 0. watch may not have noticed it yet.
func (p *pauses) recent(now int64) (from int64) {
	if last := p.turnAt.Load(); last != 0 && now-last >= int64(minPause) {
		from, now = last, last // input may also have waited through a pause just before it
	}
	if until := p.until.Load(); until != 0 && now-until < int64(catchUp) {
		return p.from.Load()
	}
	return from
}

// earliestInput returns the earliest time at which the input that was just read can have arrived, if it may have waited
// through a pause, and otherwise 0.
func (c *conn) earliestInput(now int64) int64 {
	a := &c.input
	if a.idleSince == 0 { // it follows other input, or a wait for memory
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
