package arrival

import (
	"maps"
	"math"
	"sort"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// driftShare is the inverse of the rate at which two clocks may drift apart: 200 parts per million.
	driftShare = 5000
	// maxReadings is how many readings of a clock are kept.
	maxReadings = 128
	// forgetAfter is how long a clock is remembered without a reading.
	forgetAfter = time.Hour
)

// Clocks relates the monotonic clocks of other processes to that of this one. Its local times are by clock.Now. It is
// safe for concurrent use. A nil Clocks makes no marks and ignores readings.
type Clocks struct {
	id   uint32
	zero time.Duration // arbitrary, so that nothing can come to rely on clocks that agree

	mu    sync.Mutex // held to change peers
	peers atomic.Pointer[map[uint32]*atomic.Pointer[readings]]
}

// span is a closed range of local times.
type span struct{ lo, hi time.Duration }

var anytime = span{0, math.MaxInt64}

// reading is what another clock has shown at some moment between two local times.
type reading struct{ at, asked, answered time.Duration }

// readings are those of one clock, the oldest first. There is at least one, and none is ever modified.
type readings []reading

// thinned makes room for a reading. It drops every other one of the older half, so that some reach far back.
func (rs readings) thinned() readings {
	if len(rs) < maxReadings {
		return rs
	}
	kept := make(readings, 0, maxReadings)
	for i, r := range rs {
		if i%2 == 0 || i >= maxReadings/2 {
			kept = append(kept, r)
		}
	}
	return kept
}

// extrapolate returns the local times between which the clock shows at, if neither clock stands still. It uses the
// reading i, and those beyond it in the direction step for as long as they agree and can narrow the range.
func (rs readings) extrapolate(at time.Duration, i, step int) span {
	known := anytime
	for ; 0 <= i && i < len(rs); i += step {
		elapsed := at - rs[i].at
		drift := elapsed.Abs() / driftShare
		common := span{max(known.lo, rs[i].asked+elapsed-drift), min(known.hi, rs[i].answered+elapsed+drift)}
		if common.lo > common.hi || 2*drift > known.hi-known.lo {
			break
		}
		known = common
	}
	return known
}

// NewClocks returns the Clocks of the process that the random number identifies.
func NewClocks(process uint64) *Clocks {
	c := &Clocks{id: max(uint32(process), 1), zero: time.Duration(process >> 16)}
	c.peers.Store(&map[uint32]*atomic.Pointer[readings]{})
	return c
}

// Mark returns the mark of a local time.
func (c *Clocks) Mark(local time.Duration) Mark {
	if c == nil {
		return Mark{}
	}
	return Mark{At: local - c.zero, Clock: c.id}
}

// Observe takes a mark that another process has made of its present, between two local times.
func (c *Clocks) Observe(m Mark, asked, answered time.Duration) {
	if c == nil || !m.Known() {
		return
	}
	r := reading{m.At, asked, answered}
	c.mu.Lock()
	defer c.mu.Unlock()
	slot := (*c.peers.Load())[m.Clock]
	if slot == nil {
		c.add(m.Clock, r)
		return
	}
	rs := *slot.Load()
	if r.at > rs[len(rs)-1].at { // the two connections of a link can overtake each other
		rs = append(rs.thinned(), r)
		slot.Store(&rs)
	}
}

// add begins to follow a clock, and forgets those of processes that are long gone. c.mu is held.
func (c *Clocks) add(id uint32, r reading) {
	peers := maps.Clone(*c.peers.Load())
	maps.DeleteFunc(peers, func(_ uint32, old *atomic.Pointer[readings]) bool {
		rs := *old.Load()
		return r.asked-rs[len(rs)-1].asked > forgetAfter
	})
	peers[id] = new(atomic.Pointer[readings])
	peers[id].Store(&readings{r})
	c.peers.Store(&peers)
}

// locate returns the local times between which m lies.
//
// A monotonic clock stands still while its machine is suspended. The readings before m then err in one direction, or
// those after it in the other, so a range that covers both is proven. The measured range assumes that there was no
// suspension, unless the readings show one.
func (c *Clocks) locate(m Mark) (measured, proven span) {
	if m.Clock == c.id {
		exact := span{m.At + c.zero, m.At + c.zero}
		return exact, exact
	}
	slot := (*c.peers.Load())[m.Clock]
	if slot == nil {
		return anytime, anytime
	}
	rs := *slot.Load()
	next := sort.Search(len(rs), func(i int) bool { return rs[i].at >= m.At })
	before, after := rs.extrapolate(m.At, next-1, -1), rs.extrapolate(m.At, next, 1)
	switch next {
	case 0:
		return after, span{anytime.lo, rs[0].answered}
	case len(rs):
		return before, span{rs[next-1].asked, anytime.hi}
	}
	measured = span{max(before.lo, after.lo), min(before.hi, after.hi)}
	proven = span{min(before.lo, after.lo), max(before.hi, after.hi)}
	if measured.lo > measured.hi {
		return proven, proven
	}
	return measured, proven
}

// Age returns how long before the local time now a write arrived, at least. It is negative if that is unknown.
func (c *Clocks) Age(m Mark, now time.Duration) time.Duration {
	measured, _ := c.locate(m)
	return now - measured.hi
}

// Lead returns how long before second the write first arrived, at least. Unless the lead is positive, their order is
// the opposite or unknown. proven says that it holds even if a machine has just been suspended, which takes readings
// from after first.
func (c *Clocks) Lead(first, second Mark) (lead time.Duration, proven bool) {
	if first.Clock == second.Clock {
		return second.At - first.At, second.At > first.At
	}
	a, surelyA := c.locate(first)
	b, surelyB := c.locate(second)
	return b.lo - a.hi, surelyB.lo > surelyA.hi
}

// Last returns the mark of the write that arrived last. That is next, unless next is unknown or known to be no later.
func (c *Clocks) Last(previous, next Mark) Mark {
	switch {
	case !next.Known(), previous.Clock == next.Clock && previous.At >= next.At:
		return previous
	case c == nil || !previous.Known():
		return next
	}
	if lead, _ := c.Lead(next, previous); lead > 0 {
		return previous
	}
	return next
}
