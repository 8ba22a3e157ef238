package replica

import (
	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// These functions assert the invariants of DESIGN.md in simulator builds. They read no storage, because a lookup
// changes what the cache keeps.

// checkServes asserts that a cached epoch is that of the configuration, and that a new member has cleared p.
func (r *Replica) checkServes(p ring.Partition) {
	if !r.confMu.TryLock() {
		return
	}
	defer r.confMu.Unlock()
	epoch, c := r.parts[p].serves.Load(), r.opts.Configurations.Configuration(p)
	if epoch == 0 || !r.voting.Load() {
		return
	}
	_, gated := r.cleans.running[p]
	invariant.Check(epoch == c.Epoch && c.Has(r.opts.Self), "replica: serves by a configuration that it has left")
	invariant.Check(!gated && !r.unclean(p, c), "replica: serves a partition before it is cleared")
}

// checkAdoption asserts that the configurations of p are adopted one at a time, in order. confMu is held.
func (r *Replica) checkAdoption(p ring.Partition, c ring.Configuration) {
	_, adopting := r.adopting[p]
	newer := c.Epoch > r.opts.Configurations.Configuration(p).Epoch
	invariant.Check(adopting && (newer || !r.voting.Load()), "replica: adopts epoch %d of %d out of turn", c.Epoch, p)
}

// checkVote asserts what holds whenever a key in state accepted gets a promise or a record. Its stripe is locked.
func (r *Replica) checkVote(call *message.Call, accepted record.Ballot) {
	invariant.Check(call.Era <= r.opts.Fence.era.Load(), "replica: votes in an era that it has not stored")
	// The promises cover the initial snapshot only once that is loaded.
	unloaded := r.Unloaded(call.Partition)
	if promised := r.promised(call.Partition, call.Hash, call.Epoch); promised.Less(accepted) {
		invariant.Check(unloaded, "replica: %q is accepted at %v, above the promise %v", call.Key, accepted, promised)
	}
}

// checkPrepare precedes the promise of a prepare whose reply is filled. st is locked.
func (r *Replica) checkPrepare(st *stripe, call *message.Call) {
	r.checkVote(call, call.Reply.Ballot)
	invariant.Check(st.pending(call.Hash) == nil, "replica: a prepare overtakes a staged write")
	invariant.Check(call.Hold || r.holds.of(call.Hash) == nil, "replica: a prepare overtakes a hold")
}

// checkTake precedes the staging of a record at ballot b in the place of acc. st is locked.
func (r *Replica) checkTake(st *stripe, call *message.Call, b record.Ballot, acc state) {
	r.checkVote(call, acc.ballot)
	invariant.Check(acc.ballot.Less(b), "replica: a record replaces one that is not older")
	settled := r.transfers.settled[call.Partition].Load()
	invariant.Check(call.Epoch >= settled, "replica: stages a write of an old epoch after it has settled")
	if p := st.pending(call.Hash); p != nil {
		invariant.Check(p.key == fingerprint(call.Key), "replica: a write overtakes one of a key with the same hash")
	}
}

// checkAcknowledged precedes the acknowledgement of a durable write. Its stripe is locked.
func (r *Replica) checkAcknowledged(c *commit) {
	invariant.Check(c.ballot.Stamp.Ticks() <= r.opts.Fence.durable.Load(), "replica: a record precedes its fence")
	if h := r.holds.of(c.hash); c.held {
		invariant.Check(h != nil && h.ballot == c.ballot, "replica: a hold has ended before its write was durable")
	}
}

// checkPromised precedes an answer that promises b.
func (r *Replica) checkPromised(call *message.Call, b record.Ballot) {
	covered := b.Stamp.Ticks() <= r.opts.Fence.durable.Load()
	invariant.Check(covered || call.Reply.Status != message.OK, "replica: a promise precedes its fence")
}
