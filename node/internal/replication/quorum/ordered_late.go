package quorum

import (
	"sync"

	"kai/node/internal/base/clock"
	"kai/node/internal/wire/arrival"
)

// admitLate returns how many of the first n mutations precede the first overtaken write that must run alone. Batches
// that wait for each other overtake each other all the time, so the usual cases stay in the batch, with the outcome
// that they would have alone: see applyOne and decideOvertaken.
func (b *batch) admitLate(n int) int {
	c, l := b.s.c, &b.s.late
	closed := sync.OnceValue(l.closed)
	for i, m := range b.members[:n] {
		k := &b.keys[m.key]
		overtaken, proven := c.overtaken(&m.m, k.replaced)
		if !overtaken {
			continue
		}
		if i != k.first { // its outcome depends on the key's earlier mutations
			return i
		}
		if effect := k.replaced.Effect; m.m.mayYield(proven) {
			if _, yields := precede(&m.m.op, &effect, c.now()); yields {
				continue
			}
		}
		if awaitsProof := !proven && l.waited < proofWait && clock.Now()-l.arrived >= overdue; awaitsProof || closed() {
			return i
		}
		m.m.arrival.Policy = arrival.Apply
	}
	return n
}
