package admission

import (
	"bytes"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

// This file handles operations whose stored values turn out to be large. A mutation reads the value that it replaces,
// so even a short touch can need megabytes, and only the coordinator finds out.
//
//  1. The coordinator refuses the operation with record.NoMemory, and reports the value's size in Result.Number.
//  2. deferLarge changes that to record.Deferred. The connection sends the earlier replies, and passes the deferred
//     operations to Execute again, with their results.
//  3. resume runs deferred mutations in turns: small groups that are admitted like a bulk write of the bytes that they
//     read. Deferred gets are simply repeated.
//
// Two limits tell the coordinator what a repeated operation may read. For a mutation, s.grant is the largest stored
// value that it may replace. For a get, s.meter accepts a value if it fits in the reply memory that is reserved.
// meter.reserved is what the session has taken of that memory, meter.held is what its values occupy, and meter.settle
// returns the rest.

// turnBytes bounds the stored values that the mutations of one turn read, unless it has only one.
const turnBytes = 1 << 20

// awaitsTurn reports whether r is the result of a deferred mutation, whose Number is the size of the stored value.
func awaitsTurn(r *record.Result) bool { return r.Cause == record.Deferred && r.Number > 0 }

// lacksMemory reports whether the coordinator has refused any operation for the size of its stored value.
func lacksMemory(results []record.Result) bool {
	for i := range results {
		if results[i].Cause == record.NoMemory {
			return true
		}
	}
	return false
}

// deferLarge defers the operations that were refused for the size of their values. The first of a group is executed
// instead, after a wait for memory, so that the connection always advances. It returns the time that this took.
func (s *admitted) deferLarge(ops []record.Op, results []record.Result) time.Duration {
	s.meter.refused = false          // the refusals are handled here
	size := int64(results[0].Number) // read first, because markDeferred clears it for a get
	if first := markDeferred(ops, results); first != 0 {
		return 0 // the first operation has its result
	}
	if ops[0].Mutates() {
		return s.mutateInTurn(ops, results)
	}
	return s.repeatGet(ops, results, size)
}

// repeatGet executes the first operation again, once reply memory is reserved for a value of that size.
func (s *admitted) repeatGet(ops []record.Op, results []record.Result, size int64) time.Duration {
	arrived := time.Now()
	if !s.reserveReplies(results, size, arrived) {
		return s.refuse(causeReplies, results[:session.DeferredLen(results)], arrived)
	}
	results[0] = record.Result{}
	s.meter.force = true // accept the value even if it has grown meanwhile
	took := time.Since(arrived) + s.inner.Execute(ops[:1], results[:1])
	s.meter.force = false
	return took
}

// markDeferred changes each record.NoMemory to record.Deferred, and returns the index of the first, or -1. A mutation
// keeps the size in its Number.
//
// All gets behind the first are deferred too, even successful ones, so that the connection holds none of their values
// while it waits. Repeating them is safe, because the coordinator has executed no later mutation of their keys.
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

// resume continues a group that an earlier Execute has deferred. It executes one turn of mutations, or else the
// operations before the first such mutation. The rest stays deferred. It is not inlined, to keep the stack of ordinary
// requests small.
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

// mutateInTurn executes one turn of the leading deferred mutations. s.grant tells the coordinator how large a value
// each may read. If the first value has grown beyond that during the wait, it is refused again with its new size, and
// the loop repeats.
func (s *admitted) mutateInTurn(ops []record.Op, results []record.Result) (took time.Duration) {
	for awaitsTurn(&results[0]) {
		t, arrived := planTurn(ops, results), time.Now()
		if !s.reserveReplies(results, t.returned, arrived) {
			return took + s.refuse(causeReplies, results[:t.n], arrived)
		}
		clear(results[:t.n])
		s.grant = int(t.largest)
		// The coordinator charges only gets to the meter, so the values that the gats return are charged here.
		s.meter.held = t.returned
		took += s.admit(causeWrites, t.bytes, ops[:t.n], results[:t.n], arrived)
		s.grant = 0
		markDeferred(ops[:t.n], results[:t.n])
		s.meter.settle(results[:t.n]) // returns the reply memory that the results do not need
	}
	return took
}

// reserveReplies waits for that many bytes of reply memory, and reports false if that takes too long. A session must
// hold none while it waits, so the values in results are copied first, and the session releases its own.
func (s *admitted) reserveReplies(results []record.Result, bytes int64, arrived time.Time) bool {
	session.KeepValues(results)
	s.Release() // invalidates the values that were not copied, and returns their reply memory
	if bytes > 0 && !s.c.acquire(causeReplies, &s.flows[causeReplies], bytes, arrived.Add(s.c.opts.MaxWait)) {
		return false
	}
	s.meter.reserved = bytes
	return true
}

// turn is a group of mutations of large values that are admitted together.
type turn struct {
	n        int   // the number of mutations
	largest  int64 // the largest stored value; each mutation may read that much
	bytes    int64 // what they take of the write window: their requests, and the values that they may read
	returned int64 // what they take of the reply memory: the values that their gats return
}

// planTurn takes leading deferred mutations until their reads would exceed turnBytes. It always takes the first.
func planTurn(ops []record.Op, results []record.Result) (t turn) {
	var reads, gats int64
	for ; t.n < len(ops) && awaitsTurn(&results[t.n]); t.n++ {
		op, largest := &ops[t.n], max(t.largest, int64(results[t.n].Number))
		if t.n == 0 || !sharesRead(&ops[t.n-1], op) {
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

// sharesRead reports whether the coordinator merges op with the mutation before it, and so reads their value only once.
func sharesRead(before, op *record.Op) bool {
	return (op.Kind == record.AppendTo || op.Kind == record.Prepend) && op.Kind == before.Kind &&
		!op.Extended() && !before.Extended() && bytes.Equal(op.Key, before.Key)
}
