package quorum

import (
	"math"

	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Era is the latest era that this node knows of; see record.Flushed. Every operation runs in one era.
func (c *Coordinator) Era() uint32 { return min(max(c.era.Load(), c.localEra()), c.eraLimit.Load()) }

// LimitEra keeps the coordinator out of eras after limit, also if it has entered one. Replicas in them do not count.
func (c *Coordinator) LimitEra(limit uint32) { c.eraLimit.Store(limit) }

// recordEra returns the era that a record proves to be in effect. One beyond the limit proves nothing.
func (c *Coordinator) recordEra(era uint32) uint32 {
	if era > c.eraLimit.Load() {
		return 0
	}
	return era
}

func (c *Coordinator) localEra() uint32 { return c.opts.LocalEra() }

// EnterEra has later operations run in era, unless a later one is known. Each takes it to a write quorum.
func (c *Coordinator) EnterEra(era uint32) {
	for era <= c.eraLimit.Load() {
		if old := c.era.Load(); era <= old || c.era.CompareAndSwap(old, era) {
			return
		}
	}
}

// outdated reports whether a reply, given by its era and its record, is from an era after the operation's. The reply
// must not count then, and the next attempt runs in the later era.
func (c *Coordinator) outdated(era, later uint32, enc []byte) bool {
	later = max(later, c.recordEra(record.PeekEra(enc)))
	if later <= era {
		return false
	}
	c.EnterEra(later)
	return true
}

// takeOutdated takes a reply if it is from a later era, and reports whether it was. r.mu is held.
func (r *round) takeOutdated(bit mask, rep *message.Reply) bool {
	if !r.c.outdated(r.era, rep.LaterEra, rep.Record) {
		return false
	}
	// Not as a Nack, which would shorten the wait for the others: only their replies can show that a proposal is void.
	r.refused |= bit
	if rep.LaterEra > r.c.eraLimit.Load() {
		return true
	}
	r.outdated |= bit
	r.outdatedBy = min(r.outdatedBy, max(rep.LaterEra, r.era+1))
	if r.outdatedAt.Less(rep.Ballot) {
		r.outdatedAt = rep.Ballot
	}
	return true
}

// anyEra is the era of an attempt that no flush can have preceded, because replicas that every write quorum needs were
// still in its era after the mutation began. If it is found flushed, it took effect just before the flush.
const anyEra = math.MaxUint32

// attemptEra returns the era of the lane's next proposal as an attempt.
func (l *lane) attemptEra() uint32 {
	if l.prepared {
		return anyEra
	}
	return l.era
}

// attemptEra is lane.attemptEra once the replies to the proposal are known. The local replica was in its era when the
// proposal was made.
func (r *round) attemptEra(l *lane) uint32 {
	if !l.prepared && r.g.blocks(r.ok|r.nacked|1<<r.g.self) {
		return anyEra
	}
	return l.attemptEra()
}

// blocks reports whether every write quorum has a member in the set. During a move this must hold for both sets of
// members, since either may remain.
func (g *Group) blocks(m mask) bool {
	return (^m&g.old).count() < g.quorum.write && (g.new == 0 || (^m&g.new).count() < g.next.write)
}

// void reports that nobody will ever see the proposal of version id at b. Every write quorum has a replica that had
// entered a later era before it held the proposal, and those eras remove it. Internal records are never flushed.
func (r *round) void(key []byte, b record.Ballot, id record.Version) bool {
	return !record.Internal(key) && r.outdatedAt.Less(b) && record.Precedes(id, r.outdatedBy) && r.g.blocks(r.outdated)
}
