package memcache

import (
	"slices"

	"kai/node/internal/replication/session"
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
