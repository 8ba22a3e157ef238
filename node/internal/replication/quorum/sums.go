package quorum

import (
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// describeBefore tells the replicas which state the lane's proposal replaces, so that they need not look it up. That
// pays for a proposal under a wide promise: no prepare or recent write has brought the key into their memory.
func (c *Coordinator) describeBefore(l *lane, g *Group, req *message.Request) {
	if !l.wide || len(g.members) == 1 {
		return
	}
	if sum, ok := g.members[g.self].local.SumWith(l.p, l.hash, l.key, l.local.ballot); ok {
		prior := field.Prior{Ballot: l.local.ballot, LeafSum: sum}
		if len(l.local.record) > 0 {
			prior.Holds = record.Holds(l.key, l.local.record) + uint32(l.local.omitted)
		}
		field.SetPriorState(req, prior)
	}
}

// leafSums is what a read knows of the sums of its key's leaf. A replica that does not have the key in memory answers
// a digest with its sum. If the replica of the value had the same sum, both held the same ballot, and the first one's
// disk is spared.
type leafSums struct {
	pending mask // who has answered with a sum that is not compared yet
	told    mask // whose sum is in of
	of      [2 * ring.MaxReplicas]uint64
	valueOf int // the member that the value came from
}

// takeSum notes the sum in an answer of member i, before answered takes a value or instead of it for a digest.
func (o *readOp) takeSum(i int, digest bool, sum uint64, era uint32, t message.Timing, now time.Duration) {
	o.mu.Lock()
	o.sums.of[i], o.sums.told = sum, o.sums.told|1<<i
	if !digest {
		o.mu.Unlock()
		return
	}
	if o.state == reading {
		o.trace.answered(i, now, true, message.OK, record.Ballot{}, t)
		o.sums.pending |= 1 << i
		if o.c.outdated(o.era, era, nil) {
			o.equal = false
		}
	}
	o.proceed(i)
}

// compareSums takes the pending sums as digests once the value is here. It returns the members whose sums differ,
// which must be asked for their ballots. o.mu is held.
func (o *readOp) compareSums() (differ mask) {
	s := &o.sums
	if s.pending == 0 || !o.have || !o.equal {
		return 0
	}
	sum, known := s.of[s.valueOf], s.told.has(s.valueOf)
	if local := o.g.members[s.valueOf].local; local != nil && !known {
		sum, known = local.SumWith(o.p, o.hash, o.key, o.ballot)
	}
	for ; s.pending != 0; s.pending &= s.pending - 1 {
		i := s.pending.first()
		if !known || s.of[i] != sum {
			differ |= 1 << i
			continue
		}
		o.c.counters.SummedDigests.Add(1)
		o.ok |= 1 << i
		o.trace.confirmed(i, o.ballot)
	}
	return differ
}
