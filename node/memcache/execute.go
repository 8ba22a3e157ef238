package memcache

import (
	"slices"
	"time"

	"kai/node/internal/contract/session"
	"kai/node/record"
)

const (
	// slow is how long finished replies wait for the rest of their batch before they are written.
	slow = 100 * time.Millisecond
	// retryFor is how long a noreply command that was not applied is retried. It outlasts a reconnection between
	// nodes, and the two seconds for which a node refuses writes after a pause.
	retryFor   = 5 * time.Second
	retryEvery = 50 * time.Millisecond

	detailBehind = "earlier pipelined request timed out"
)

// execute runs the parsed batch and encodes the replies. It reports false when the client is gone.
func (c *conn) execute() bool {
	w := c.work
	c.hold.resume()
	if len(w.results) < len(w.ops) {
		w.results = make([]record.Result, cap(w.ops))
	}
	ok := c.executeGroups(w.entries, w.ops)
	c.caller.Reset()
	c.carried = nil
	clear(w.ops) // they must not keep a grown buffer alive
	w.ops, w.entries = w.ops[:0], w.entries[:0]
	return ok
}

// executeGroups runs one group of concurrent operations after the other. Each is encoded before the next one starts,
// because its values are valid only until then.
func (c *conn) executeGroups(entries []entry, ops []record.Op) bool {
	var sinceFlush, failedFor time.Duration
	for len(entries) > 0 && !c.late.Load() {
		switch e := &entries[0]; {
		case e.form == formText:
			if e.failsFixed() && c.closesOnError() {
				return c.closeInsteadOf(e.text)
			}
			c.appendFixed(e)
			entries = entries[1:]
		case c.noreplyOnly && !e.noreply && c.carried == nil:
			c.abort()
			return false
		case c.get.failed: // an error line has ended the reply that this key belongs to
			c.get.failed = !e.last
			entries, ops = entries[1:], ops[1:]
			if c.carried != nil {
				c.carry(c.carried[1:])
			}
		default:
			var results []record.Result
			var took time.Duration
			if afterTimeout := failedFor > c.server.opt.RequestTimeout/2; c.carried != nil {
				results, took = c.resumeGroup(entries, ops, afterTimeout)
			} else {
				n := c.nextGroup(entries, ops)
				results = c.results[:n]
				took = c.decide(entries[:n], ops[:n], results, afterTimeout)
			}
			n, took, failed, ok := c.finishGroup(entries, ops, results, took)
			if !ok {
				return false
			}
			if sinceFlush += took; failed {
				failedFor += took
			}
			entries, ops = entries[n:], ops[n:]
		}
		if (sinceFlush >= slow || len(c.out) >= flushAt) && !c.late.Load() {
			if sinceFlush = 0; !c.flush() {
				return false
			}
		}
	}
	return true
}

// nextGroup returns the length of the group with which entries and ops begin, and sets c.inOrder for it.
func (c *conn) nextGroup(entries []entry, ops []record.Op) int {
	n := c.server.orderedLen(entries, ops)
	if c.inOrder = n > 0; n == 0 {
		n = c.server.groupLen(entries, ops)
	}
	if c.followsUp {
		n = claimSafeLen(entries[:n], ops[:n])
	}
	return n
}

// finishGroup encodes the results of the group with which entries and ops begin. It returns how many commands that
// answered, their time, whether one failed with others behind it, and false when the client is gone.
//
// It is apart from executeGroups to keep the stack small during Execute: a get should fit into 4 KiB, or every idle
// connection keeps twice that.
func (c *conn) finishGroup(
	entries []entry, ops []record.Op, results []record.Result, took time.Duration,
) (n int, total time.Duration, failed, ok bool) {
	results = c.admitted(results)
	n = len(results)
	if c.followsUp {
		took += c.followUp(entries[:n], ops[:n], results)
	}
	c.totals.latencies.add(ops[:n], results, took)
	failed = n < len(entries) && slices.ContainsFunc(results, unavailableOrUnknown)
	ok = c.encode(entries[:n], ops[:n], results)
	clear(results) // they must not keep the Store's values alive
	return n, took, failed, ok
}

func unavailableOrUnknown(r record.Result) bool {
	return r.Status == record.Unavailable || r.Status == record.Unknown
}

// decide fills the results of one group and returns how long that took. afterTimeout says that an earlier group of
// the batch timed out. Commands that ask for a reply then fail at once, so that their client does not wait one
// timeout for each. A noreply command is still tried, because its client would not learn of the failure.
func (c *conn) decide(entries []entry, ops []record.Op, results []record.Result, afterTimeout bool) time.Duration {
	c.noreply = c.usesNoreply && anyNoreply(entries)
	if c.wait != 0 && c.leftWhileHeld(ops) && (c.noreply || !afterTimeout) {
		if !c.noreply || !c.takeTurn() {
			session.Fail(results, c.whyLeft())
			c.inOrder = false
			return 0 // a noreply command is not retried either
		}
		defer c.endTurn()
	}
	var took time.Duration
	switch {
	case afterTimeout && !c.noreply:
		session.Fail(results, detailBehind)
	case c.gaveUp():
		session.Refuse(results, record.Overloaded)
	default:
		if c.session == nil {
			c.openSession()
		}
		took = c.session.Execute(ops, results)
	}
	if c.inOrder {
		n := triedInOrder(results)
		entries, ops, results, c.inOrder = entries[:n], ops[:n], results[:n], false
	}
	if c.noreply {
		took += c.retryNoreply(entries, ops, results)
	}
	return took
}

func anyNoreply(entries []entry) bool {
	for i := range entries {
		if entries[i].noreply {
			return true
		}
	}
	return false
}

// retryNoreply repeats the group's noreply commands that were definitely not applied, as their client would if it
// knew, and returns how long that took. An unknown outcome is never retried: the command could be applied twice.
func (c *conn) retryNoreply(entries []entry, ops []record.Op, results []record.Result) (took time.Duration) {
	for {
		var at []int
		var again []record.Op
		for i := range entries {
			if entries[i].noreply && results[i].Status == record.Unavailable && results[i].Cause != record.Deferred {
				at, again = append(at, i), append(again, ops[i])
			}
		}
		if len(at) == 0 || !c.worthRetrying(&entries[at[0]], results[at[0]].Cause, took) || c.late.Load() {
			c.retriesSpent = len(at) > 0
			return took
		}
		if took == 0 {
			session.KeepValues(results)
			c.flush() // earlier replies need not wait; a failure is reported again by the next write
		}
		time.Sleep(retryEvery)
		if c.leftBeforeRetry() {
			return took
		}
		retried := make([]record.Result, len(again))
		took += retryEvery + session.Complete(c.session, again, retried)
		for k, i := range at {
			results[i] = retried[k]
		}
	}
}

// worthRetrying reports whether a noreply command that has been retried for that long gets another attempt. Once
// retries have run out, the connection makes single attempts until one succeeds, so that a lasting condition such as
// a full disk does not delay every command.
func (c *conn) worthRetrying(e *entry, cause record.Cause, took time.Duration) bool {
	timeout := c.server.opt.RequestTimeout
	switch {
	case cause == record.Overloaded: // waiting is no reason to drop a command
		return true
	case cause == record.NoQuorum && c.retriesSpent:
		// Such attempts fail at once, and would drop the whole backlog. Only the text protocol hides those errors.
		return e.form == formStatus && took < timeout
	case cause == record.NoQuorum:
		return took < retryFor+2*timeout
	}
	return !c.retriesSpent && took < retryFor
}
