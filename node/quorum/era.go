package quorum

import (
	"kai/node/message"
	"kai/node/record"
)

const whyFlushed = "flush_all ran while the write was under way"

// Era is the latest era that this node knows of; see record.Flushed. Every operation runs in one era.
func (c *Coordinator) Era() uint32 { return max(c.era.Load(), c.localEra()) }

func (c *Coordinator) localEra() uint32 {
	if c.opts.LocalEra == nil {
		return 0
	}
	return c.opts.LocalEra()
}

// EnterEra has later operations run in era, unless a later one is known. Each takes it to a write quorum.
func (c *Coordinator) EnterEra(era uint32) {
	for {
		if old := c.era.Load(); era <= old || c.era.CompareAndSwap(old, era) {
			return
		}
	}
}

// outdated reports whether a reply, given by its era and its record, is from an era after the operation's. The reply
// must not count then, and the next attempt runs in the later era.
func (c *Coordinator) outdated(era, later uint32, enc []byte) bool {
	if later = max(later, record.PeekEra(enc)); later <= era || !c.has(RuleLaterEra) {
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
	r.outdated |= bit
	if r.outdatedAt.Less(rep.Ballot) {
		r.outdatedAt = rep.Ballot
	}
	return true
}

// void reports that nobody will ever see the proposal at b. Every write quorum has a replica that had entered a later
// era before it held the proposal, and in later eras the proposal is flushed. During a move this must hold for both
// sets of members, since either may remain. Internal records are never flushed.
func (r *round) void(key []byte, b record.Ballot) bool {
	if record.Internal(key) || !r.outdatedAt.Less(b) {
		return false
	}
	g, rest := r.g, ^r.outdated
	return (rest&g.old).count() < g.quorum.W && (g.new == 0 || (rest&g.new).count() < g.next.W)
}
