package memcache

import (
	"bytes"
	"slices"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

// mayClaim reports whether an operation is a read that claim may repeat as a mutation.
func mayClaim(e *entry, op *record.Op) bool { return e.form == formMetaGet && op.Kind == record.Get }

// claimSafeLen shortens a group so that no mutation follows a read of its key that may become a claim.
func claimSafeLen(entries []entry, ops []record.Op) int {
	first := slices.IndexFunc(entries, func(e entry) bool { return e.form == formMetaGet })
	for i := first + 1; first >= 0 && i < len(ops); i++ {
		if !ops[i].Mutates() {
			continue
		}
		for j := first; j < i; j++ {
			if mayClaim(&entries[j], &ops[j]) && bytes.Equal(ops[i].Key, ops[j].Key) {
				return i
			}
		}
	}
	return len(ops)
}

// claim repeats each mg that could have won as a mutation, so that consensus picks one winner. The first result is
// dropped, and later reads of the same key are repeated behind the claim to keep their order. It returns how long that
// took.
func (c *conn) claim(entries []entry, ops []record.Op, results []record.Result) time.Duration {
	if c.restricted != nil && c.restricted.ReadOnly {
		return 0 // a stale value is served, and the win is left to a client that can replace it
	}
	if c.imposed.closedIn != 0 {
		return 0 // a claim is a mutation; see gone.go
	}
	var at []int
	var again []record.Op
	for i := range ops {
		claims := mayClaim(&entries[i], &ops[i])
		behind := slices.ContainsFunc(at, func(j int) bool { return bytes.Equal(ops[i].Key, ops[j].Key) })
		if !behind && !(claims && ops[i].WouldWin(&results[i])) {
			continue
		}
		op := ops[i]
		if claims {
			op.Kind, op.Mode = record.GetAndTouch, op.Mode|record.Claim
		}
		at, again = append(at, i), append(again, op)
	}
	if len(at) == 0 {
		return 0
	}
	second, took := c.executeAgain(again, results)
	// A cluster that refuses writes, because it is sealed or full, still serves the values that it has.
	refused := true
	for k := range again {
		refused = refused && (!again[k].Mutates() || second[k].Status == record.Unavailable)
	}
	for k, i := range at {
		if !refused || results[i].Status == record.NotFound && again[k].Mode&record.Vivify != 0 {
			results[i] = second[k]
		}
	}
	return took
}

// executeAgain runs ops while the results of their group are still needed.
func (c *conn) executeAgain(ops []record.Op, group []record.Result) (results []record.Result, took time.Duration) {
	results = make([]record.Result, len(ops))
	session.KeepValues(group)
	took = session.Complete(c.session, ops, results)
	c.countOverloaded(results)
	size := 0
	for i := range results {
		size += len(results[i].Value)
	}
	c.held = max(c.held, size) // for releaseValues: these values may not appear in any reply
	return results, took
}
