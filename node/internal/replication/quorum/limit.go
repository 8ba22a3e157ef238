package quorum

import (
	"math"
	"slices"

	"kai/node/record"
)

// A mutation reads the value that its key holds, and nobody knows that size beforehand. A client's mutation therefore
// carries a limit. If the key holds more, the mutation is refused with the size before anything is proposed, and
// admission control executes it again with a grant. See "Large values" in DESIGN.md.

const (
	// freeBytes is what the mutations of a group may read together without a grant. Each may read BulkBytes at least.
	freeBytes = 32 << 10
	// maxBorrowed bounds what the takeovers of a node's sessions read beyond their limits.
	maxBorrowed = 4 << 20
)

// noMemory returns the refusal of an operation whose key holds that many bytes.
func noMemory(size uint64) record.Result {
	return record.Result{Status: record.Unavailable, Cause: record.NoMemory, Detail: DetailNoMemory, Number: size}
}

func lacksMemory(results []record.Result) bool {
	for i := range results {
		if results[i].Cause == record.NoMemory {
			return true
		}
	}
	return false
}

// beginLimits prepares limitFor for a group of n operations.
func (s *Session) beginLimits(n int) {
	if s.granted != nil {
		s.grant, s.share = s.granted(), max(freeBytes/n, BulkBytes)
	}
}

// limitFor returns the most that the key of a mutation may hold, or 0 for no limit. A value may replace one of twice
// its size, because admission control has counted what the mutation brings.
func (s *Session) limitFor(op *record.Op) uint32 {
	if s.granted == nil {
		return 0
	}
	return uint32(max(s.share, 2*len(op.Value), withGrowth(s.grant)))
}

// withGrowth returns the limit for a key that held size bytes. It leaves room for concurrent appends.
func withGrowth(size int) int { return size + size/4 }

// bound is the limit that applies to m now. A mutation that may have been accepted can no longer be refused.
func (m *mutation) bound() uint32 {
	if m.limit == 0 || len(m.attempts) > 0 {
		return math.MaxUint32
	}
	return m.limit
}

// limitTo sets the limit of the round of a batch. Its mutations share one state, so the highest limit counts. Each gat
// gets a copy of the value, so none of them may be exceeded.
func (l *lane) limitTo(batch []*mutation) {
	most, copied := uint32(0), uint32(math.MaxUint32)
	for _, m := range batch {
		most = max(most, m.bound())
		if m.op.Kind == record.GetAndTouch {
			copied = min(copied, m.bound())
		}
	}
	if l.limit, l.oversize = min(most, copied), 0; l.limit == math.MaxUint32 {
		l.limit = 0
	}
}

// refuseOversize refuses the mutations whose limits are below size, and returns the others.
func refuseOversize(batch []*mutation, size uint64) []*mutation {
	return slices.DeleteFunc(batch, func(m *mutation) bool {
		refused := uint64(m.bound()) < size
		if refused {
			m.decide(noMemory(size))
		}
		return refused
	})
}

// borrow raises the limit of a mutation that cannot go back to admission control, because a silent coordinator may
// still apply it. It reports false if the mutation has to wait for others that did so. f.mu is held.
func (f *forward) borrow() bool {
	f.repay()
	if all := f.s.c.borrowed.Add(f.oversize); all > maxBorrowed && all != f.oversize {
		f.s.c.borrowed.Add(-f.oversize)
		return false
	}
	f.borrowed, f.m.limit, f.oversize = f.oversize, uint32(withGrowth(int(f.oversize))), 0
	return true
}

// repay undoes the reservation of borrow. f.mu is held.
func (f *forward) repay() {
	if f.borrowed != 0 {
		f.s.c.borrowed.Add(-f.borrowed)
		f.borrowed = 0
	}
}
