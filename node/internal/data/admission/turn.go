package admission

import (
	"bytes"
	"time"

	"kai/node/internal/contract/session"
	"kai/node/record"
)

// turnBytes bounds the stored values that the mutations of one turn read, unless it has only one.
const turnBytes = 1 << 20

// awaitsTurn reports whether a result is that of a mutation that was deferred because of the size in its Number.
func awaitsTurn(r *record.Result) bool { return r.Cause == record.Deferred && r.Number > 0 }

func lacksMemory(results []record.Result) bool {
	for i := range results {
		if results[i].Cause == record.NoMemory {
			return true
		}
	}
	return false
}

// deferLarge defers the operations that were refused for the size of their values. If the very first is among them, it
// waits for memory and executes that one, so that the connection always advances.
func (s *admitted) deferLarge(ops []record.Op, results []record.Result) time.Duration {
	s.meter.refused = false
	size := int64(results[0].Number)
	switch first := markDeferred(ops, results); {
	case first != 0:
		return 0
	case ops[0].Mutates():
		return s.mutateInTurn(ops, results)
	}
	arrived := time.Now()
	if !s.reserveReplies(results, size, arrived) {
		return s.refuse(causeReplies, results[:session.DeferredLen(results)], arrived)
	}
	s.meter.force, results[0] = true, record.Result{}
	took := time.Since(arrived) + s.inner.Execute(ops[:1], results[:1])
	s.meter.force = false
	return took
}

// markDeferred defers the operations that lacked memory, and returns the index of the first, or -1. A mutation keeps
// its size. The gets behind the first are deferred too, so that the connection holds none of their values meanwhile.
// They can be repeated, because the coordinator has executed no later mutation of their keys.
func markDeferred(ops []record.Op, results []record.Result) (first int) {
	first = -1
	for i := range results {
		r := &results[i]
		if first < 0 && r.Cause == record.NoMemory {
			first = i
		}
		switch {
		case first >= 0 && !ops[i].Mutates():
			*r = record.Deferred.Result()
		case r.Cause == record.NoMemory:
			size := r.Number
			*r = record.Deferred.Result()
			r.Number = size
		}
	}
	return first
}

// resume executes the first of some operations that an earlier Execute has deferred. The others stay deferred.
//
//go:noinline
func (s *admitted) resume(ops []record.Op, results []record.Result) time.Duration {
	if awaitsTurn(&results[0]) {
		return s.mutateInTurn(ops, results)
	}
	n := 1
	for n < len(results) && !awaitsTurn(&results[n]) {
		n++
	}
	clear(results[:n])
	return s.Execute(ops[:n], results[:n])
}

// mutateInTurn executes the leading mutations that await their turn, as a bulk write of the bytes that they read.
func (s *admitted) mutateInTurn(ops []record.Op, results []record.Result) (took time.Duration) {
	for awaitsTurn(&results[0]) { // the value may outgrow its grant during the wait
		t, arrived := planTurn(ops, results), time.Now()
		if !s.reserveReplies(results, t.returned, arrived) {
			return took + s.refuse(causeReplies, results[:t.n], arrived)
		}
		clear(results[:t.n])
		s.grant, s.meter.held = int(t.largest), t.returned
		took += s.admit(causeWrites, t.bytes, ops[:t.n], results[:t.n], arrived)
		s.grant = 0
		markDeferred(ops[:t.n], results[:t.n])
		s.meter.settle(results[:t.n])
	}
	return took
}

// reserveReplies frees the session's values, of which results keep copies, and waits for bytes of reply memory.
func (s *admitted) reserveReplies(results []record.Result, bytes int64, arrived time.Time) bool {
	session.KeepValues(results)
	s.Release()
	if bytes > 0 && !s.c.acquire(causeReplies, &s.flows[causeReplies], bytes, arrived.Add(s.c.opts.MaxWait)) {
		return false
	}
	s.meter.reserved = bytes
	return true
}

// turn is mutations of large values that are admitted together. All are granted the size of the largest.
type turn struct {
	n       int
	largest int64
	// bytes is what they bring and may read, and returned what their replies may hold.
	bytes, returned int64
}

// planTurn returns the turn of the leading mutations.
func planTurn(ops []record.Op, results []record.Result) (t turn) {
	var reads, gats int64
	for ; t.n < len(ops) && awaitsTurn(&results[t.n]); t.n++ {
		op, largest := &ops[t.n], max(t.largest, int64(results[t.n].Number))
		if t.n == 0 || !joins(&ops[t.n-1], op) {
			if t.n > 0 && (reads+1)*largest > turnBytes {
				break
			}
			reads++
		}
		if op.Kind == record.GetAndTouch {
			gats++
		}
		t.largest, t.bytes = largest, t.bytes+weight(op)
	}
	t.bytes, t.returned = t.bytes+reads*t.largest, gats*t.largest
	return t
}

// joins reports whether the coordinator writes op together with the mutation before it, and reads their value once.
func joins(before, op *record.Op) bool {
	return (op.Kind == record.AppendTo || op.Kind == record.Prepend) && op.Kind == before.Kind &&
		!op.Extended() && !before.Extended() && bytes.Equal(op.Key, before.Key)
}
