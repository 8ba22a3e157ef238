package quorum

import (
	"cmp"
	"slices"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/wire/arrival"
	"kai/node/internal/wire/field"
	"kai/node/record"
)

// This file is the coordinator's part of the rule for late writes, and late.go is the origin's. See "Late writes" in
// DESIGN.md.

const (
	// Writes that arrive within concurrent of each other are applied in any order, unless one has waited for overdue.
	// The rule would otherwise cost a hot key extra rounds all the time.
	concurrent = 20 * time.Millisecond
	overdue    = 250 * time.Millisecond
	// maxMissWait bounds how long a delete waits for the members beyond its quorum; see settled.
	maxMissWait = 5 * time.Millisecond
	// versionLag is how far a version's time can be behind this node's: twice what a clock may be off.
	versionLag = 20 * time.Second
)

// blind reports whether op replaces or deletes a value without regard to what it is.
func blind(op *record.Op) bool {
	return (op.Kind == record.Set || op.Kind == record.Delete) && op.Mode&^record.Describe == 0
}

// overtaken reports whether the write with the mark last arrived after m, and m is subject to the rule.
func (c *Coordinator) overtaken(m *mutation, last arrival.Mark) (overtaken, proven bool) {
	if m.arrival.Policy == arrival.Apply || !last.Known() {
		return false, false
	}
	if last.Effect == arrival.Missed && m.op.Kind == record.Delete {
		return false, false
	}
	lead, proven := c.opts.Clocks.Lead(m.arrival, last)
	return lead >= concurrent || lead > 0 && c.opts.Clocks.Age(m.arrival, clock.Now()) >= overdue, proven
}

// applyOne runs m on l.next unless a newer write has overtaken it, and keeps l.nextReplaced up to date. A write that
// yields leaves the value alone but counts as a change, so that its answer is chosen and given only once.
func (c *Coordinator) applyOne(l *lane, m *mutation, id record.Version, now uint32) (res record.Result, wrote bool) {
	overtaken, proven := c.overtaken(m, l.nextReplaced)
	if overtaken && m.mayYield(proven) {
		res, m.yielded = precede(&m.op, &l.nextReplaced.Effect, now)
		if m.yielded {
			return res, true
		}
	}
	if overtaken && !m.sequenced {
		return m.handBack(proven), false
	}
	live := l.next.Live(now)
	res, wrote = m.op.Apply(&l.next, id, now, c.opts.MaxValue)
	if effect := effectOf(&m.op, live); wrote && effect != 0 {
		l.nextReplaced = m.markWith(effect)
	} else if !live && m.marksAMiss() { // in case the round writes a version for another reason
		l.nextReplaced = c.opts.Clocks.Last(l.nextReplaced, m.markWith(arrival.Missed))
	}
	return res, wrote
}

// mayYield reports whether m, which is overtaken, may count as having come first.
func (m *mutation) mayYield(proven bool) bool {
	return proven && m.arrival.Policy == arrival.Yield || m.arrival.Policy == arrival.Trust
}

// precede returns the result that op would have had just before a write with the given effect. It fails if that write
// would then have had another result. Of several late writes, the deletes count as having come before the sets.
func precede(op *record.Op, effect *arrival.Effect, now uint32) (res record.Result, ok bool) {
	if op.Kind == record.Set {
		res = cameFirst(record.Stored)
		if op.Mode&record.Describe != 0 {
			res.CAS = cmp.Or(op.Token, yieldedToken)
		}
		needsValue := *effect == arrival.Replaced || *effect == arrival.Deleted
		leavesValue := op.Expiry == 0 || op.Expiry > now
		return res, *effect == arrival.Overwrote || *effect == arrival.Created || needsValue && leavesValue
	}
	switch *effect {
	case arrival.Overwrote:
		*effect = arrival.Created // only one delete can have found the old value
		return cameFirst(record.Deleted), true
	case arrival.Created, arrival.Added:
		return cameFirst(record.NotFound), true
	case arrival.Deleted: // the other delete has found the value, so this one comes just after it
		return record.Result{Status: record.NotFound}, true
	}
	return res, false
}

// cameFirst returns the result of an overtaken write that counts as having come before the newer one.
func cameFirst(status record.Status) record.Result {
	res := record.Result{Status: status}
	field.SetLate(&res, field.CameFirst)
	return res
}

// handBack returns the result that leaves an overtaken write to its origin.
func (m *mutation) handBack(proven bool) record.Result {
	var late field.Late
	if !proven {
		late |= field.Unproven
	}
	if len(m.attempts) > 0 || m.exposed || m.ticket.Takeover {
		late |= field.Proposed
	}
	res := record.Result{Status: record.NotStored}
	field.SetLate(&res, late)
	return res
}

// effectOf classifies an operation that has changed a key, which had a value if live is set. It returns 0 if the value
// was only modified, as by incr, append or touch.
func effectOf(op *record.Op, live bool) arrival.Effect {
	switch op.Kind {
	case record.Set:
		if live {
			return arrival.Overwrote
		}
		return arrival.Created
	case record.Add:
		return arrival.Added
	case record.Replace:
		return arrival.Replaced
	case record.Delete:
		if blind(op) {
			return arrival.Deleted
		}
		return arrival.Swapped
	case record.CompareAndSwap, record.Restore, record.Bury:
		return arrival.Swapped
	}
	return 0
}

// recallReplaced looks up the mark of a state that came from the local replica. It reports false if the round should
// prepare instead, because a late write needs a mark that this replica may lack after getting the state by repair.
func (c *Coordinator) recallReplaced(l *lane, batch []*mutation) bool {
	l.replaced = c.opts.Arrivals.Get(l.hash, l.state.Version)
	lacksMark := !l.replaced.Known() && l.state.Version != 0
	for _, m := range batch {
		if !lacksMark || m.arrival.Policy == arrival.Apply {
			continue
		}
		age := c.opts.Clocks.Age(m.arrival, clock.Now())
		if age >= concurrent && c.opts.Wall().Sub(l.state.Version.Time()) < age+versionLag {
			return false
		}
	}
	return true
}

// askForMark returns the Arrival of a prepare. Kai's own operations need no marks.
func (c *Coordinator) askForMark(batch []*mutation) arrival.Mark {
	var mark, missed arrival.Mark
	for _, m := range batch {
		if m.marksAMiss() {
			missed = c.opts.Clocks.Last(missed, m.markWith(arrival.Missed))
		}
		mark = cmp.Or(mark, m.arrival)
	}
	return cmp.Or(missed, mark)
}

// marksAMiss reports whether m is a delete that leaves its mark even if the key has no value.
func (m *mutation) marksAMiss() bool {
	return m.op.Kind == record.Delete && blind(&m.op) && m.arrival.Known()
}

// settled reports whether a batch that changes nothing may be answered without a write, given the members that have
// promised with l.state. A delete that misses needs all of them: any other may hold a set that was never chosen, which
// a later round would complete. Otherwise it writes the absence at its own ballot, which makes that set void.
func (c *Coordinator) settled(l *lane, g *Group, batch []*mutation, agreeing mask) bool {
	mayHoldASet := agreeing != g.all() && slices.ContainsFunc(batch, (*mutation).marksAMiss) && !l.state.Live(c.now())
	return g.writes(agreeing) && !mayHoldASet
}

func (m *mutation) markWith(effect arrival.Effect) arrival.Mark {
	return arrival.Mark{At: m.arrival.At, Clock: m.arrival.Clock, Effect: effect}
}
