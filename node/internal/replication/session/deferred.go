package session

import (
	"bytes"
	"time"

	"kai/node/record"
)

// FirstDeferred returns the index of the first deferred result, or len(results).
func FirstDeferred(results []record.Result) int {
	n := 0
	for n < len(results) && results[n].Cause != record.Deferred {
		n++
	}
	return n
}

// DeferredLen returns how many of the leading results are deferred.
func DeferredLen(results []record.Result) int {
	n := 0
	for n < len(results) && results[n].Cause == record.Deferred {
		n++
	}
	return n
}

// KeepValues copies the values of results, which the session's next call invalidates.
func KeepValues(results []record.Result) {
	for i := range results {
		results[i].Value = bytes.Clone(results[i].Value)
	}
}

// Complete is Execute for a caller that needs all results at once: it executes deferred operations until none is left.
// No budget covers the values that it collects, so the caller must bound them.
func Complete(s Session, ops []record.Op, results []record.Result) time.Duration {
	took := s.Execute(ops, results)
	for executed := results; ; {
		// A first result is never deferred, so an outside Store that does that cannot keep this loop busy.
		at := 1 + FirstDeferred(results[min(1, len(results)):])
		if at >= len(results) {
			return took
		}
		KeepValues(executed)
		ops, results = ops[at:], results[at:]
		executed = results[:DeferredLen(results)]
		took += s.Execute(ops[:len(executed)], executed)
	}
}
