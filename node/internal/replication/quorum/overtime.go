package quorum

import (
	"slices"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/record"
)

// A client's request has two times. It fails at its deadline, which is one request timeout away at first. While its
// quorum is alive and merely slow, the deadline is extended in small steps, up to its cutoff. See "Overtime" in
// DESIGN.md.

// maxOvertime keeps a long request timeout from being multiplied. By default, the answer then precedes the timeout of
// 10 s that the manual recommends for clients.
const maxOvertime = 7 * time.Second

// overtime is the time from a request's first deadline to its cutoff. A request thus takes at most half of the time
// for which the lineage keeps its attempts.
func (c *Coordinator) overtime() time.Duration {
	return min((lineageAge/2-1)*c.opts.Timeout, maxOvertime)
}

// getsOvertime reports whether op has a cutoff. Kai's own operations have retries instead. Without Beat no operation
// has one, because no replica would ever count as down.
func (c *Coordinator) getsOvertime(op *record.Op) bool {
	return isClients(op) && c.pulse.beat.Load() != 0
}

// cutoff returns the cutoff of an operation with the given first deadline, or the zero time.
func (c *Coordinator) cutoff(op *record.Op, deadline time.Time) time.Time {
	if !c.getsOvertime(op) {
		return time.Time{}
	}
	return deadline.Add(c.overtime())
}

// alive returns the members that are worth waiting for: they answer heartbeats, and their disks have not hung for
// long. After a pause of this process there are none, because its requests are stale.
func (c *Coordinator) alive(g *Group, now time.Duration) (alive mask) {
	if c.pulse.stale(now) {
		return 0
	}
	for i := range g.members {
		m := &g.members[i]
		down := m.pace.Down.Load() && !m.replica.Healthy()
		if !down && m.pace.HungFor(now) <= c.overtime()/2 {
			alive |= 1 << i
		}
	}
	return alive
}

// mayWait reports whether a request with that cutoff may wait beyond its deadline. The members in refusing have
// refused it, so waiting for them is no use.
func (c *Coordinator) mayWait(g *Group, refusing mask, cutoff time.Time, now time.Duration) bool {
	return clock.Time(now).Before(cutoff) && bothQuorums(g, c.alive(g, now)&^refusing)
}

// extended returns a request's deadline, with time for another round if it may wait.
func (c *Coordinator) extended(g *Group, refusing mask, deadline, cutoff time.Time) time.Time {
	now := clock.Now()
	next := clock.Time(now + c.opts.Timeout/4)
	switch {
	case !next.After(deadline) || !cutoff.After(deadline) || !c.mayWait(g, refusing, cutoff, now):
		return deadline
	case next.After(cutoff):
		return cutoff
	}
	return next
}

// extend extends the deadlines of a batch's undecided mutations. Sequenced ones keep a common deadline.
func (c *Coordinator) extend(g *Group, refusing mask, batch []*mutation) {
	for i, m := range batch {
		switch {
		case m == nil:
		case m.sequenced && i > 0 && batch[0] != nil:
			m.deadline = batch[0].deadline
		default:
			m.deadline = c.extended(g, refusing, m.deadline, m.cutoff)
		}
	}
}

// refusing returns the members that have refused a closed round for another reason than load or a rival.
func (r *round) refusing() mask {
	refusing := r.refused | r.corrupt | r.beyond
	for busy := r.busy; busy != 0; busy &= busy - 1 {
		if r.c.backlogOf(r.g, busy.first()) > 0 {
			refusing &^= 1 << busy.first()
		}
	}
	return refusing
}

// roundTime returns how long a round of a request may take. A quarter of the timeout leaves time for other rounds,
// should a message be lost. Repeating a round that is merely slow would only add load, so a request that may wait gives
// it more as the usual latency or its own age rises. No round gets more than the timeout: final snapshots and the
// continuous backup rely on that.
func (c *Coordinator) roundTime(g *Group, began, now time.Duration, deadline, cutoff time.Time) time.Duration {
	d := min(deadline.Sub(clock.Time(now)), c.opts.Timeout/4)
	slow := min(max(c.opts.Pace.Tolerance(), now-began), c.opts.Timeout)
	if slow > d && c.mayWait(g, 0, cutoff, now) {
		d = max(d, min(slow, cutoff.Sub(clock.Time(now))))
	}
	return max(d, time.Millisecond)
}

// foundLate reports whether the lane's state contains a mutation of the batch, and was proposed more than a timeout
// ago. It is then written again before it is acknowledged, because the continuous backup searches a replica for
// acknowledged writes by the time of their proposal.
func (c *Coordinator) foundLate(l *lane, batch []*mutation) bool {
	found := slices.ContainsFunc(batch, func(m *mutation) bool { return m.recorded })
	return found && c.opts.Wall().Sub(max(l.state.Ballot.Stamp, l.state.Version).Time()) > c.opts.Timeout
}

// late reports whether the mutation's time is up. f.mu is held, and the local lane does not have the mutation.
func (f *forward) late(now time.Duration) bool {
	return !clock.Time(now).Before(f.m.deadline) && !f.s.c.mayWait(f.g, 0, f.m.cutoff, now)
}

// expire is called after the first deadline. The links wait for other coordinators until the cutoff, so it ends the
// wait if the quorum, or each of those coordinators, is no longer alive.
func (f *forward) expire(now time.Duration) {
	f.mu.Lock()
	if f.finished || f.local || f.open == 0 || f.m.cutoff.IsZero() {
		f.mu.Unlock()
		return
	}
	var hopeful mask
	if f.repeatable() {
		hopeful = f.g.all()&^f.tried | f.slowDisks
	}
	for _, l := range f.legs {
		if l.open {
			hopeful |= f.g.named(l.to.id)
		}
	}
	if !f.late(now) && hopeful&f.s.c.alive(f.g, now) != 0 {
		f.mu.Unlock()
		return
	}
	f.finish(record.Result{Status: record.Unknown, Detail: whySilent})
}

// awaitAccepts waits for a key's round until the given time, and then for as long as the batch may wait. The round
// cannot be repeated, because only the holders' answers to it show that the order was kept.
func (b *batch) awaitAccepts(k *heldKey, until time.Duration) {
	c := b.s.c
	step := c.opts.Timeout / 4
	for !k.round.await(until) {
		now := clock.Now()
		if now < until || !c.mayWait(k.g, k.g.all()&^k.holders, b.cutoff.Add(-2*step), now) {
			return
		}
		until = now + step
	}
}
