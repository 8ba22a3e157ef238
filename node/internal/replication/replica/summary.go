package replica

import (
	"encoding/binary"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

// summary is all that a scan would find out about a partition.
type summary struct {
	Sums           [message.Leaves]uint64
	Records, Bytes int64
	Mortals        uint32
	MortalBytes    int64
}

// Summary returns what Recall needs to spare the next run a scan of p, or nil if this run does not know it. It is for a
// replica whose last write has ended.
func (r *Replica) Summary(p ring.Partition) []byte {
	part := &r.parts[p]
	if part.leaves.Load() == nil || r.Unloaded(p) {
		return nil
	}
	s := summary{
		Records: r.held.parts[p].records.Load(), Bytes: r.held.parts[p].bytes.Load(),
		Mortals: part.mortals.Load(), MortalBytes: part.mortalBytes.Load(),
	}
	complete := true
	r.eachLeaf(p, func(i int, l *leaf) {
		s.Sums[i], complete = l.sum, complete && l.known && l.counted && l.writes == 0
	})
	b, err := binary.Append(nil, binary.LittleEndian, &s)
	if err != nil || !complete {
		return nil
	}
	return b
}

// Recall takes over an earlier run's Summary of p, and reports whether it has. It does so only if the sums add up to
// the store's tally, which proves that no write has followed. It must precede all messages.
func (r *Replica) Recall(p ring.Partition, encoded []byte, tally uint64) bool {
	var s summary
	if n, err := binary.Decode(encoded, binary.LittleEndian, &s); err != nil || n != len(encoded) {
		return false
	}
	var total uint64
	for _, sum := range s.Sums {
		total += sum
	}
	if total != tally {
		return false
	}
	r.eachLeaf(p, func(i int, l *leaf) {
		l.sum, l.known = s.Sums[i], true
		r.held.count(p, l, 0, 0)
	})
	r.held.parts[p].add(s.Records, s.Bytes)
	r.parts[p].mortals.Store(s.Mortals)
	r.parts[p].mortalBytes.Store(s.MortalBytes)
	return true
}
