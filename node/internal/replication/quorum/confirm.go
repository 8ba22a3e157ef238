package quorum

import (
	"context"
	"slices"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/confirmed"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// compareEvery is the least time between two comparisons of one contact. Comparisons follow probes, so that makes
	// every third probe.
	compareEvery = 5 * probeEvery / 2
	// comparedTogether is how many partitions share a round trip.
	comparedTogether = 64
)

// comparison is that of one partition's leaf sums.
type comparison struct {
	p ring.Partition
	g *Group
	// contact is taken before anybody is asked, so the answers confirm nothing after a later gap.
	contact *confirmed.Contact
	sums    [][]uint64 // by member; nil for one that has not answered
}

// compareLeaves confirms the local leaves that equal those of a quorum. It copies no records: hints and repair do that.
// It sends nothing for a partition that is all confirmed.
func (c *Coordinator) compareLeaves(ctx context.Context) {
	routes, now := c.routes.Load(), clock.Now()
	var due []*comparison
	for p := range ring.Partition(routes.len) {
		g := routes.group(p)
		contact := c.opts.Confirmed.Contact(p, g.conf.Epoch, now)
		if contact != nil && now >= contact.CompareAt && !contact.AllConfirmed() {
			contact.CompareAt = now + compareEvery
			due = append(due, &comparison{p, g, contact, make([][]uint64, len(g.members))})
		}
	}
	for some := range slices.Chunk(due, comparedTogether) {
		gatherSums(ctx, some, probeEvery)
		for _, x := range some {
			if x.sums[x.g.self] != nil {
				x.g.members[x.g.self].local.ConfirmLeaves(x.p, x.contact, x.agreed)
			}
			x.sums = nil
		}
	}
}

// gatherSums fills the sums of the comparisons from the members' memory. A member that would have to scan its disk
// refuses, and one with the same root as the local replica sends no sums.
func gatherSums(ctx context.Context, comparisons []*comparison, timeout time.Duration) {
	type answer struct {
		of     *comparison
		member int
		sums   []uint64
	}
	var calls replicas.Calls[answer]
	for _, x := range comparisons {
		g := x.g
		q := message.Request{Kind: message.Sums, Partition: x.p, Epoch: g.conf.Epoch, Timeout: timeout}
		field.FromMemory.Set(&q, true)
		reply := replicas.Ask(ctx, g.members[g.self].replica, q)
		if reply.Status != message.OK {
			continue
		}
		own := replicas.ParseSums(reply.Items)
		x.sums[g.self], q.Items = own, replicas.Root(own)
		for i, m := range g.members {
			if i == g.self || !m.replica.Healthy() {
				continue
			}
			calls.Queue(m.id, m.replica, q, func(reply *message.Reply) answer {
				switch {
				case reply.Status != message.OK:
					return answer{x, i, nil}
				case len(reply.Items) == 0:
					return answer{x, i, own}
				}
				return answer{x, i, replicas.ParseSums(reply.Items)}
			})
		}
	}
	for a := range calls.Results(ctx) {
		a.of.sums[a.member] = a.sums
	}
}

// agreed reports whether both quorums hold a leaf with the local replica's sum. That is a quorum read of all its keys:
// their records are chosen, and none is older than a write that was acknowledged before the comparison.
func (x *comparison) agreed(leaf int, sum uint64) bool {
	same := mask(1) << x.g.self
	for i, sums := range x.sums {
		if leaf < len(sums) && sums[leaf] == sum {
			same |= 1 << i
		}
	}
	return bothQuorums(x.g, same)
}

// unconditionalWrite returns the plain set whose value the lane proposes, or nil. Nearest reads may return that value
// before it is chosen. Any other write may still be refused, or builds on a state that may be.
func (c *Coordinator) unconditionalWrite(l *lane, batch []*mutation) *mutation {
	if c.nearest.Load() == nil {
		return nil
	}
	for i, m := range slices.Backward(batch) {
		if !l.did[i] {
			continue
		}
		if m.op.Kind == record.Set && m.op.Mode&record.Vivify == 0 && l.res[i].Status == record.Stored && !m.yielded {
			return m
		}
		break
	}
	return nil
}

// markUnconditional spares the replicas the confirmation of a proposal that is an unconditionalWrite.
func (c *Coordinator) markUnconditional(l *lane, batch []*mutation, req *message.Request) {
	if c.unconditionalWrite(l, batch) != nil {
		field.Unconditional.Set(req, true)
	}
}

// noteExposure follows a proposal that has failed. If a replica may have stored it, a nearest read may have returned
// it, even if a flush has made it void.
func (r *round) noteExposure(l *lane, batch []*mutation) {
	if m := r.c.unconditionalWrite(l, batch); m != nil && !r.harmless() {
		m.exposed = true
	}
}
