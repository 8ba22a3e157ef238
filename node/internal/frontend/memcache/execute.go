package memcache

import (
	"slices"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

const (
	// slow is how long finished replies wait for the rest of their batch before they are written.
	slow = 100 * time.Millisecond

	detailBehind = "earlier pipelined request timed out"
)

// This file is the path of a command, from top to bottom. answer parses the input into batches, execute divides a batch
// into groups, and executeGroup passes each group through its steps. No step calls an earlier one.

// batch is the progress of execute through the parsed commands.
type batch struct {
	// entries and ops are the commands that are still to be answered. The current group is at their front.
	entries []entry
	ops     []record.Op
	results []record.Result // of the current group, whose length they define
	took    time.Duration   // by the current group
	inTurn  bool            // the current group has taken a turn in startOrder

	sinceFlush time.Duration // taken by groups whose replies may be unwritten
	failedFor  time.Duration // taken by groups that have failed
}

func (b *batch) group() ([]entry, []record.Op, []record.Result) {
	return b.entries[:len(b.results)], b.ops[:len(b.results)], b.results
}

// groupMode says how the current group is executed. The Store reads it through session.Client.
type groupMode struct {
	ordered      bool // the Store applies the operations in order, and stops at the first that is not applied
	writesFirst  bool // the group is an explicit batch with several writes; see write_order.go
	noreply      bool // the group has a noreply command
	retriesSpent bool // the last group with such a command ran out of retries
}

// answer takes the n bytes that were read behind in[w], and answers all that is complete. It reports false when the
// connection ends.
func (c *conn) answer(n int) bool {
	c.w += n
	c.counts[bytesRead] += uint64(n)
	c.caller.Reads++
	c.imposed.waited &^= waitStart // each read waits for the Store anew
	executed := false
	for !c.phase.late.Load() && c.parse() {
		executed = true
		if !c.execute() || len(c.out) >= leanReplies && c.server.memory.short(0) && !c.flush() {
			return false
		}
	}
	if executed { // otherwise the request that has waited is still incomplete
		c.imposed.waited = 0
	}
	if c.phase.late.Load() {
		c.closeWith(causeShuttingDown, lineShuttingDown)
		return false
	}
	if !c.flush() || c.phase.ending() {
		return false
	}
	c.releaseValues()
	return true
}

// execute runs the parsed batch and encodes the replies. It reports false when the connection ends.
func (c *conn) execute() bool {
	c.slot.resume()
	c.chargeBatch(c.storeBytes())
	if len(c.results) < len(c.ops) {
		c.results = make([]record.Result, cap(c.ops))
	}
	b, ok := batch{entries: c.entries, ops: c.ops}, true
	for ok && len(b.entries) > 0 && !c.phase.late.Load() {
		switch e := &b.entries[0]; {
		case e.form == formText:
			ok = c.answerFixed(&b)
		case c.phase.noreplyOnly() && !e.noreply && c.carried == nil:
			c.abort()
			ok = false
		case c.get.failed:
			c.get.failed = !e.last // the retrieval's reply has ended with an error line
			c.skip(&b)
		case c.socket.writeErr != nil && !b.ops[0].Mutates(): // no reply can reach the client
			c.skip(&b)
		default:
			ok = c.executeGroup(&b)
		}
		c.begunAt = 0
		if ok && (b.sinceFlush >= slow || len(c.out) >= flushAt) && !c.phase.late.Load() {
			b.sinceFlush = 0
			ok = c.flush()
		}
	}
	c.noteUnanswered(b.entries)
	if len(b.ops) > 0 {
		c.noteDroppedReads(b.ops)
	}
	c.resumed = nil
	c.caller.Reset()
	c.carried = nil
	clear(c.ops) // they must not keep a grown buffer alive
	c.ops, c.entries = c.ops[:0], c.entries[:0]
	return ok
}

// answerFixed answers a command that has no operation. It reports false when the connection ends instead.
func (c *conn) answerFixed(b *batch) bool {
	e := &b.entries[0]
	if e.failsFixed() && c.closesOnError() {
		return c.closeInsteadOf(e.text)
	}
	c.appendFixed(e)
	c.uses.failedMultiGet = false // a no-op ends it
	b.entries = b.entries[1:]
	return true
}

// skip drops the next operation without a reply.
func (c *conn) skip(b *batch) {
	b.entries, b.ops = b.entries[1:], b.ops[1:]
	if c.carried != nil {
		c.carry(c.carried[1:])
	}
}

// executeGroup runs the next group of concurrent operations, and reports false when the connection ends. A group is
// encoded before the next one starts, because its values are valid only until then.
//
// Each step is a function of its own to keep the stack small while the Store runs: a get should fit into 4 KiB, or
// every idle connection keeps twice that.
func (c *conn) executeGroup(b *batch) bool {
	c.selectGroup(b)
	admitted := c.screenGroup(b)
	if admitted {
		c.applyGroup(b)
	}
	tried := c.endOrder(b)
	if admitted && c.group.noreply {
		b.took += c.retryNoreply(b.entries[:tried], b.ops[:tried], b.results[:tried])
	}
	c.settleGroup(b)
	return c.answerGroup(b)
}

// selectGroup chooses the operations that run together. While results are carried, those are the deferred operations
// at their front. There are none if the keys of a failed retrieval before them were skipped.
func (c *conn) selectGroup(b *batch) {
	b.took, c.group.writesFirst = 0, false
	if c.carried != nil {
		b.results = c.carried[:session.DeferredLen(c.carried)]
	} else {
		n := c.server.orderedLen(b.entries, b.ops)
		c.group.ordered = n > 0
		if n == 0 {
			n, c.group.writesFirst = c.server.groupLen(b.entries, b.ops)
		}
		if c.uses.followUp {
			n = claimSafeLen(b.entries[:n], b.ops[:n])
		}
		b.results = c.results[:n]
	}
	if n := len(b.results); n > 0 {
		c.group.noreply = c.uses.noreply && anyNoreply(b.entries[:n])
	}
}

func anyNoreply(entries []entry) bool {
	for i := range entries {
		if entries[i].noreply {
			return true
		}
	}
	return false
}

// screenGroup reports whether the group goes to the Store. Otherwise it fills the results with a refusal, which is not
// retried. Every rule that drops a command because it has waited, or because its client has gone, belongs here.
func (c *conn) screenGroup(b *batch) bool {
	if len(b.results) == 0 {
		return false
	}
	// After a timeout in the batch, commands fail at once, so that their client does not wait one timeout for each. A
	// noreply command is still tried, because its client would not learn of the failure.
	if b.failedFor > c.server.opt.RequestTimeout/2 && !c.group.noreply {
		session.Fail(b.results, detailBehind)
		return false
	}
	if c.imposed != (imposedWaits{}) && !c.screenGone(b) || c.server.onlyNoreply.Load() && !c.screenStopping(b) {
		return false
	}
	// A large request has a time of its own. For a small one, that is not worth a group.
	if c.begunAt != 0 && len(b.ops[0].Value) >= direct && !b.entries[0].noreply {
		b.results = b.results[:1]
		c.group.noreply = false
	} else {
		c.begunAt = 0
	}
	if c.input.late && c.group.noreply { // only noreply commands are exempt from the rule for late writes
		c.cutToDemand(b)
	}
	return true
}

// applyGroup has the Store execute the group.
func (c *conn) applyGroup(b *batch) {
	if c.session == nil {
		c.openSession()
	}
	if c.group.writesFirst {
		c.applyWritesFirst(b)
		return
	}
	b.took = c.session.Execute(b.ops[:len(b.results)], b.results)
}

// endOrder defers what follows the first failure in an ordered group, and returns the number of the other operations.
func (c *conn) endOrder(b *batch) (tried int) {
	if !c.group.ordered {
		return len(b.results)
	}
	c.group.ordered = false
	return triedInOrder(b.results)
}

// settleGroup makes the results final. It ends the group before its first deferred operation, carries the results
// behind that, and runs the second operation that some commands need.
func (c *conn) settleGroup(b *batch) {
	if b.inTurn {
		b.inTurn = false
		c.endTurn()
	}
	if c.carried != nil { // the group is their front, and those behind it may be ready too
		session.KeepValues(b.results[session.FirstDeferred(b.results):])
		b.results = c.carried
	}
	b.results = c.admitted(b.results)
	if c.uses.followUp {
		b.took += c.claim(b.group())
	}
}

// answerGroup counts and encodes the results, and removes the group from the batch. It reports false when the
// connection ends.
func (c *conn) answerGroup(b *batch) bool {
	entries, ops, results := b.group()
	if c.guarded() {
		c.guardGroup(b)
	}
	b.entries, b.ops = b.entries[len(results):], b.ops[len(results):]
	c.stopWait.noteResults(ops, results)
	c.totals.latencies.add(ops, results, b.took)
	b.sinceFlush += b.took
	if len(b.entries) > 0 && slices.ContainsFunc(results, session.Failed) {
		b.failedFor += b.took
	}
	ok := c.encode(entries, ops, results)
	clear(results) // they must not keep the Store's values alive
	return ok
}
