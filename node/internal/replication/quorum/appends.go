package quorum

import (
	"bytes"
	"slices"

	"kai/node/record"
)

// joinable reports whether op is an append or a prepend whose result is only a status.
func joinable(op *record.Op) bool {
	return (op.Kind == record.AppendTo || op.Kind == record.Prepend) && !op.Extended()
}

// runJoined runs the leading appends, or prepends, to one key as a single mutation, so that the value is written once.
// They take effect at one instant and have one outcome. It returns how many it has decided, which may be none.
//
//go:noinline
func (s *Session) runJoined(ops []record.Op, results []record.Result) int {
	if s.apart > 0 || len(ops) < 2 || !joinable(&ops[0]) {
		s.apart = max(s.apart-1, 0)
		return 0
	}
	joined, limit := []record.Op{ops[0]}, min(s.c.opts.MaxValue, maxOrderedBytes)
	var parts [][]byte
	for i := range ops {
		op := &ops[i]
		limit -= len(op.Value)
		if limit < 0 || op.Kind != ops[0].Kind || !joinable(op) || !bytes.Equal(op.Key, ops[0].Key) {
			break
		}
		parts = append(parts, op.Value)
	}
	if len(parts) < 2 {
		return 0
	}
	if ops[0].Kind == record.Prepend {
		slices.Reverse(parts)
	}
	joined[0].Value = slices.Concat(parts...)
	s.segment(joined)
	s.run(joined, results[:1])
	if results[0].Status == record.TooLarge { // nothing has changed, and some of them may fit
		s.apart = len(parts) - 1
		return 0
	}
	for i := range parts {
		results[i] = results[0]
	}
	if results[0].Cause != record.NoMemory { // otherwise they come again
		s.c.counters.Mutations.Add(uint64(len(parts) - 1))
		s.c.counters.Folded.Add(uint64(len(parts)))
	}
	return len(parts)
}
