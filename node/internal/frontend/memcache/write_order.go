package memcache

import (
	"bytes"
	"slices"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

// This file keeps the order of the writes in an explicit batch, whose reads may run in any order. The writes go first,
// as one ordered group, because their results hold no values and can wait. The reads follow together.

// subset is the operations of a group that go to the Store in one call.
type subset struct {
	ops     []record.Op
	results []record.Result
	places  []uint8 // of each operation in the group
}

// isWrite reports whether op has a place in the order of writes. A retrieval with a touch has none: an ordered group
// does not meter the values that it returns.
func isWrite(op *record.Op) bool { return op.Mutates() && op.Kind != record.GetAndTouch }

// writesFirstLen shortens an explicit batch so that its writes can precede its reads: no write follows a read of its
// key. several reports that more than one write is left.
func (s *Server) writesFirstLen(ops []record.Op) (n int, several bool) {
	writes := 0
	for i := range ops {
		if !isWrite(&ops[i]) {
			continue
		}
		if writes < i && readsKey(ops[:i], ops[i].Key) {
			return i, writes > 1
		}
		writes++
	}
	return len(ops), writes > 1
}

func readsKey(ops []record.Op, key []byte) bool {
	for i := range ops {
		if !ops[i].Mutates() && bytes.Equal(ops[i].Key, key) {
			return true
		}
	}
	return false
}

// applyWritesFirst has the Store execute a group with several writes. If the Store stops among the writes, the group
// ends there, and the other commands join the next one.
//
//go:noinline
func (c *conn) applyWritesFirst(b *batch) {
	_, ops, _ := b.group()
	part := &c.subset
	for i := range ops {
		if isWrite(&ops[i]) {
			part.add(ops, i)
		}
	}
	if len(part.ops) > 0 { // the group may have been shortened
		c.group.ordered = true
		b.took = part.execute(c.session)
		c.group.ordered = false
		done := 1 + session.FirstDeferred(part.results[1:])
		if done < len(part.ops) || session.Failed(part.results[done-1]) {
			b.results = b.results[:part.places[done-1]+1]
		}
		part.deliver(b.results, done)
	}
	for i := range b.results {
		if !isWrite(&ops[i]) {
			part.add(ops, i)
		}
	}
	if len(part.ops) > 0 {
		b.took += part.execute(c.session)
		part.deliver(b.results, len(part.ops))
	}
}

func (p *subset) add(group []record.Op, place int) {
	p.ops, p.places = append(p.ops, group[place]), append(p.places, uint8(place))
}

func (p *subset) execute(s session.Session) time.Duration {
	p.results = slices.Grow(p.results[:0], len(p.ops))[:len(p.ops)]
	return s.Execute(p.ops, p.results)
}

// deliver moves the first n results to their places in the group, and empties the subset.
func (p *subset) deliver(group []record.Result, n int) {
	for i, place := range p.places[:n] {
		group[place] = p.results[i]
	}
	clear(p.results)
	clear(p.ops) // they must not keep a grown buffer alive
	p.ops, p.places = p.ops[:0], p.places[:0]
}
