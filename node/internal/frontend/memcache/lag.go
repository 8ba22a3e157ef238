package memcache

import (
	"cmp"
	"sync/atomic"
	"time"
)

const (
	// promptWithin is the longest time for which a node that keeps up leaves input unread.
	promptWithin = 20 * time.Millisecond
	// sampleEvery is the interval at which a node that keeps up asks the kernel for the age of some input.
	sampleEvery = 10 * time.Millisecond
	// waryFor is how long the age of all input is measured after a late read, or after as long without any read.
	waryFor = 100 * time.Millisecond
)

// lag finds the input that has waited in the kernel because the process was paused or is overloaded. Sockets are read
// roughly in the order in which they became readable, so one prompt read vouches for those that follow it closely, and
// those cost no system call. All times are by monotonic.
type lag struct {
	trustedUntil atomic.Int64 // reads are not measured before this time
	waryUntil    atomic.Int64 // no read is trusted before this time
	measuredAt   atomic.Int64
}

// note decides from one measured wait whether the next reads are measured too.
func (g *lag) note(now int64, wait time.Duration, shedding bool) {
	silence := now - g.measuredAt.Swap(now)
	switch {
	case wait >= promptWithin || silence >= int64(waryFor):
		g.waryUntil.Store(now + int64(waryFor))
	case !shedding && now >= g.waryUntil.Load():
		g.trustedUntil.Store(now + int64(sampleEvery))
	}
}

// inputTime is when a connection's input arrived.
type inputTime struct {
	// idleSince is when the connection was accepted or began to wait for its client, and 0 once it has read since.
	idleSince int64
	// at is a time by which all input that has been read had arrived. late says that it was not read promptly.
	at   int64
	late bool
	// later is false until the connection's first input, which may also have waited in the listen queue.
	later bool
}

// expectInput precedes a read, and returns the time from which its input is to be measured. That is at once if the node
// may be lagging, or if the input may have waited behind slow commands of its own connection. Otherwise it is measured
// only if the process is paused during the read.
func (c *conn) expectInput(now int64) (measureFrom int64) {
	a := &c.input
	measure := now >= c.owner.lag.trustedUntil.Load() || cmp.Or(a.idleSince, now)-a.at >= int64(promptWithin)
	// Input is not older than that before it. A Unix socket would deliver the client's file descriptors for a stamp.
	c.socket.source.Stamp(measure && now-a.at >= int64(promptWithin) && !c.socket.isUnix())
	if measure {
		return now
	}
	return now + int64(promptWithin)
}

// noteInput follows a read.
func (c *conn) noteInput(measureFrom int64) {
	now := monotonic()
	at, earliest := now, int64(0)
	if now >= measureFrom {
		at, earliest = c.measureInput(now), c.earliestInput(now)
	}
	// The rest of a large request cannot arrive before the node reads its beginning.
	switch {
	case c.need == 0 && !c.spooling():
		c.begunAt = 0
	case c.begunAt == 0 && c.input.late:
		c.begunAt = c.input.at
	}
	c.earliest = earliest
	c.input = inputTime{later: true, at: at, late: now-at >= int64(promptWithin) || earliest != 0}
}

// groupArrival implements session.Client.Arrival.
func (c *conn) groupArrival() (at time.Duration, exempt bool) {
	return time.Duration(cmp.Or(c.begunAt, c.input.at)), c.group.noreply
}

// measureInput returns a time by which the input that was just read had arrived. If the connection was waiting for
// it, that also shows the node's lag.
//
//go:noinline
func (c *conn) measureInput(now int64) (at int64) {
	at = cmp.Or(int64(c.socket.source.Arrived()), now)
	if now-c.input.at >= int64(promptWithin) { // that stamp is exact, but a close renews it
		age := c.socket.inputAge() - queueTick
		at = min(at, monotonic()-int64(age))
	}
	if c.input.idleSince == 0 {
		return at
	}
	s, wait := &c.owner.shedder, time.Duration(now-at)
	if c.input.later {
		wait = min(wait, time.Duration(now-c.input.idleSince))
	}
	c.reportWait(now, wait)
	c.owner.lag.note(now, wait, s.active())
	return at
}
