// Package session is the interface between the layers of the request path. A connection of package memcache opens a
// session of admission, which opens one of keyspace, which opens one of quorum.
//
// A layer reports a condition that the layer above must act on as a record.Cause. Result.Detail is only for people.
package session

import (
	"time"

	"kai/node/internal/base/caller"
	"kai/node/record"
)

// Opener opens a session for a client. It does not block.
type Opener func(Client) Session

// Open calls o, which makes an Opener a memcache.Store.
func (o Opener) Open(c Client) Session { return o(c) }

// Session executes the operations of one client, one group at a time. It is used by one goroutine at a time.
type Session interface {
	// Execute runs ops and fills results, which has the same length and arrives zeroed. It blocks until all operations
	// are decided, and returns how long that took. Operations on one key take effect in the order of ops.
	//
	// Any operation but the first may be Deferred, while later ones on other keys have taken effect. The caller then
	// executes the deferred ones in their order, and should pass their results back in place of zeroed ones.
	//
	// Op.Key and Op.Value must stay valid until Execute returns. Result.Value stays valid until the next call of any
	// method.
	Execute(ops []record.Op, results []record.Result) time.Duration
	// Release frees the values of the last results, so that a client holds no memory while it waits. The session stays
	// usable.
	Release()
	// Close frees everything that the session holds.
	Close()
}

// Client describes whom a session serves. Each layer passes it down. The zero Client is Kai's own work.
type Client struct {
	// Caller identifies the connection and its traces. Without one, requests are recorded as internal.
	Caller *caller.Caller
	// Abandoned reports that the client has given up on its request. Only Execute may call it. It may be nil.
	Abandoned func() bool
	// Arrival returns a time by which the group had reached this machine, by clock.Now. Unless the group is exempt, its
	// sets and deletes yield to writes that arrived later. Only Execute may call it. If it is nil, none does.
	Arrival func() (at time.Duration, exempt bool)
	// HiddenArrival returns the earliest time at which the group can have arrived, if that may be long before Arrival,
	// and otherwise 0. If the client has closed, writes give way to all that arrived since then. It may be nil.
	HiddenArrival func() time.Duration
	// Closed reports that the client has closed at least its sending half. It is needed if Arrival is set.
	Closed func() bool
	// InOrder reports that the group is mutations that must take effect in the order of ops. The session may then
	// defer all but the first. No mutation after an Unavailable one has any effect, so that one can be retried in its
	// place. Only Execute may call it. It may be nil.
	InOrder func() bool
	// Noreply reports that the client of an ordered group would not hear of a failure, so that the session should
	// finish what it has begun even after the request timeout. Only Execute may call it. It may be nil.
	Noreply func() bool
	// Nearest reports that gets may be answered by one replica. Only Execute may call it. If it is nil, they never are,
	// and the session does not track its own writes.
	Nearest func() bool
	// Meter is charged for the large values of gets; see quorum.Meter. It may be nil.
	Meter interface{ Charge(bytes int) bool }
	// Granted returns the size of the stored value that each mutation of the group has been admitted to read, or 0. A
	// mutation that meets a larger value, other than a small one, is refused with NoMemory. Only Execute may call it.
	// If it is nil, mutations read values of any size.
	Granted func() int
}

// MinOrdered is the shortest run for which InOrder pays if nobody waits for its replies. Fewer mutations are nearly as
// fast one at a time, and then hold no key that others may want.
const MinOrdered = 4

// Refuse answers a group that was not executed with a cause. Like Fail it is not inlined, which keeps a Result out of
// the frames that stay on every connection's stack.
//
//go:noinline
func Refuse(results []record.Result, cause record.Cause) {
	for i := range results {
		results[i] = cause.Result()
	}
}

// Fail answers a group that was not executed with a reason that no layer acts on.
//
//go:noinline
func Fail(results []record.Result, detail string) {
	for i := range results {
		results[i] = record.Result{Status: record.Unavailable, Detail: detail}
	}
}

// Failed reports whether a result shows trouble that the operations behind it would probably meet too.
func Failed(r record.Result) bool {
	return (r.Status == record.Unavailable || r.Status == record.Unknown) && !r.Cause.OfOneKey()
}

// MoveStateKey holds the state of kai move. A maximum expiry does not apply to it, because the proxies depend on it.
const MoveStateKey = "kai-move:stage"
