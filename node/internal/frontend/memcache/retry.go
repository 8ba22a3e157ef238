package memcache

import (
	"time"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

const (
	// retryFor is how long a noreply command that was not applied is retried. It outlasts a reconnection between
	// nodes, and the two seconds for which a node refuses writes after a pause.
	retryFor   = 5 * time.Second
	retryEvery = 50 * time.Millisecond
)

// retryNoreply repeats the group's noreply commands that were definitely not applied, as their client would if it
// knew, and returns how long that took. An unknown outcome is never retried: the command could be applied twice.
func (c *conn) retryNoreply(entries []entry, ops []record.Op, results []record.Result) (took time.Duration) {
	c.server.noteNoreply()
	for {
		var at []int
		var again []record.Op
		for i := range entries {
			if entries[i].noreply && results[i].Status == record.Unavailable && results[i].Cause != record.Deferred {
				at, again = append(at, i), append(again, ops[i])
			}
		}
		if len(at) == 0 || c.phase.late.Load() {
			c.group.retriesSpent = len(at) > 0
			return took
		}
		first, cause := &entries[at[0]], results[at[0]].Cause
		forGood := !c.worthRetrying(first, cause, took)
		if first.form == formStatus && cause != record.Overloaded { // only the text protocol hides the error
			c.cutOffAfterFailure(forGood)
		}
		if forGood {
			c.group.retriesSpent = true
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
	case cause == record.NoQuorum && c.group.retriesSpent:
		// Such attempts fail at once, and would drop the whole backlog. Only the text protocol hides those errors.
		return e.form == formStatus && took < timeout
	case cause == record.NoQuorum:
		return took < retryFor+2*timeout
	}
	return !c.group.retriesSpent && took < retryFor
}
