package replica

import (
	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/confirmed"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// This is the replica's part of nearest reads. See "Nearest reads" in ../quorum/DESIGN.md.

// ConfirmLeaves confirms the leaves of p for which agreed reports that a quorum has the same sum. agreed must not
// block.
func (r *Replica) ConfirmLeaves(p ring.Partition, c *confirmed.Contact, agreed func(leaf int, sum uint64) bool) {
	leaves := r.leaves(p)
	for i := range leaves {
		if c.IsConfirmed(i) {
			continue
		}
		r.stripes[i].mu.Lock()
		// A write in flight is not in the sum yet, and would lose its doubt.
		if l := &leaves[i]; l.known && l.writes == 0 && agreed(i, l.sum) {
			c.Confirm(i)
		}
		r.stripes[i].mu.Unlock()
	}
}

// beginRead notes the time of a nearest read before any record is read, unless the link has done so.
func beginRead(call *message.Call) {
	if field.IsNearest(&call.Request) && call.Request.Came == 0 {
		call.Request.Came = clock.Now()
	}
}

// answersAlone reports whether q is a nearest read that the record at ballot b may decide.
func (r *Replica) answersAlone(q *message.Request, epoch uint32, hash uint64, b record.Ballot) bool {
	p := ring.PartitionOf(hash, len(r.parts))
	return field.IsNearest(q) && r.opts.Confirmed.Contact(p, epoch, clock.Now()).Covers(hash, b, q.Came)
}

// cannotReach reports whether q is the probe of a node to which this one has no link. The prober then misses the
// writes that this node coordinates, although its own link works.
func (r *Replica) cannotReach(q *message.Request) bool {
	return field.IsProbe(q) && !r.opts.Reaches(field.Sender(q))
}
