package quorum

import (
	"kai/node/internal/base/invariant"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Simulator builds run these checks of the invariants in DESIGN.md.

// checkResult asserts that a mutation with an attempt is never reported as not applied, or handed back.
func (m *mutation) checkResult(res record.Result) {
	invariant.Check(!notApplied(res.Status) || len(m.attempts) == 0,
		"a mutation with an attempt is reported as not applied")
}

// checkLeg asserts that member i may get the mutation: every coordinator before it has refused, or there is a ticket
// and that coordinator is another one. f.mu is held.
func (f *forward) checkLeg(i int) {
	for _, l := range f.legs {
		invariant.Check(l.cleared || !f.m.op.Mutates() || f.ticket.ID != 0 && l.to.id != f.g.members[i].id,
			"a mutation is forwarded again although %s may have proposed it", l.to.id)
	}
}

// checkUnwritten asserts that a batch may be answered without a proposal.
func (l *lane) checkUnwritten(batch []*mutation, f fold) {
	invariant.Check(l.prepared, "a negative answer relies on a cached promise")
	state := l.state
	flushed := state.Flush(l.key, l.era)
	for i, m := range batch {
		if m.recorded || f.res[i].Status == record.NoStatus || undecided(f.res[i]) {
			continue // this round has not applied it
		}
		invariant.Check(len(m.attempts) == 0, "a negative answer does not supersede its failed proposals")
		invariant.Check(!m.ticket.Takeover, "a takeover writes no version")
		invariant.Check(!flushed || !m.op.Mutates(), "a mutation of a flushed value writes nothing")
	}
}

// checkProposal asserts that l.next may be proposed to g at ballot b, with version id if it differs from l.state.
func (l *lane) checkProposal(g *Group, batch []*mutation, f fold, b record.Ballot, id record.Version) {
	invariant.Check(l.state.Ballot.Less(b), "a proposal at %v replaces the state of %v", b, l.state.Ballot)
	invariant.Check(b.Epoch == g.conf.Epoch, "a round straddles epochs")
	invariant.Check(foldable(batch) == len(batch), "a round reveals a cas token before it changes the value")
	for i, m := range batch {
		invariant.Check(!f.did[i] || id > m.ticket.After, "a version precedes its ticket")
		for _, a := range m.attempts {
			invariant.Check(a.id != id, "two proposals have one version")
			invariant.Check(!f.did[i] || l.state.Lineage(a.id) != record.IsFolded, "a mutation is applied twice")
		}
	}
}

// checkOrder asserts that a key is in order only if a write quorum has held it throughout.
func (k *heldKey) checkOrder() {
	invariant.Check(!k.inOrder || k.g.writes(k.round.ok&k.holders), "a key is in order without a quorum of holders")
}

// checkEra asserts that a reply that counts is not from a later era than its round.
func (r *round) checkEra(rep *message.Reply) {
	invariant.Check(rep.LaterEra <= r.era, "a reply from a later era counts")
}

// checkReferences asserts that a round returns to the pool once, and only after its decision. r.mu is held.
func (r *round) checkReferences() {
	invariant.Check(r.refs > 0 || r.refs == 0 && !r.waiting, "a round is released too often")
}

// checkDecision asserts that a get is decided once, and a quorum read only by both quorums at one ballot.
// o.mu is held.
func (o *readOp) checkDecision(s readState) {
	invariant.Check(o.state == reading, "a get is decided twice")
	invariant.Check(s != agreed || o.nearest.alone || o.equal && bothQuorums(o.g, o.ok),
		"a get returns a state that may not be chosen")
}
