package memcache

import (
	"slices"
	"time"

	"kai/node/internal/contract/session"
	"kai/node/record"
)

// admitted returns a group's results up to the first that the Session deferred, and counts those that it refused.
func (c *conn) admitted(results []record.Result) []record.Result {
	n := 1 + session.FirstDeferred(results[1:])
	c.countOverloaded(results[:n])
	if n < len(results) || c.carried != nil {
		c.carry(results[n:])
	}
	return results[:n]
}

func (c *conn) countOverloaded(results []record.Result) {
	for i := range results {
		if results[i].Cause == record.Overloaded {
			c.refused(causeOverloaded, lineOverloaded, false)
		}
	}
}

// carry keeps the results of a group from its first deferred one on. Mutations among them may have been applied, and
// must be answered in their place. Deferred ones may have sizes that the Session needs again. If there is neither, the
// operations simply join the next group.
//
//go:noinline
func (c *conn) carry(rest []record.Result) {
	needed := slices.ContainsFunc(rest, func(r record.Result) bool {
		return r.Cause != record.Deferred || r.Number > 0
	})
	if c.carried != nil && needed { // rest is part of it
		c.carried = rest
		return
	}
	if c.carried = nil; needed {
		c.carried = slices.Clone(rest)
		session.KeepValues(c.carried)
	}
	clear(rest)
}

// resumeGroup executes the deferred operations with which the carried results begin, and returns all of those results.
//
//go:noinline
func (c *conn) resumeGroup(entries []entry, ops []record.Op, afterTimeout bool) ([]record.Result, time.Duration) {
	results, n := c.carried, session.DeferredLen(c.carried)
	if n == 0 { // the keys of a failed retrieval before them were skipped
		return results, 0
	}
	took := c.decide(entries[:n], ops[:n], results[:n], afterTimeout)
	session.KeepValues(results[session.FirstDeferred(results[:n]):n])
	return results, took
}
