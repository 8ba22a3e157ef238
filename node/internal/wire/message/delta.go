package message

import "kai/node/record"

// Delta narrows a Transfer to the records that a node lacks after it has loaded a snapshot. The reply may hold other
// records too. The zero Delta selects every record.
type Delta struct {
	// Since is the time of the snapshot.
	Since record.Stamp
	// Fence is the partition's purge fence.
	Fence record.Ballot
}

// Delta returns the Delta of a Transfer.
func (q *Request) Delta() Delta { return Delta{Since: q.Ballot.Stamp, Fence: q.Next} }

// SetDelta narrows a Transfer.
func (q *Request) SetDelta(d Delta) { q.Ballot, q.Next = record.Ballot{Stamp: d.Since}, d.Fence }

// Has reports whether d selects a record, of which enc holds at least the header. A write's ballot may have been
// promised long before it, so its version counts too.
func (d Delta) Has(enc []byte) bool {
	return max(record.PeekBallot(enc).Stamp, record.PeekVersion(enc)) >= d.Since || d.Purgeable(enc)
}

// Purgeable reports whether the members may have purged a record of the snapshot: it was dead at that time, and the
// fence covers it.
func (d Delta) Purgeable(enc []byte) bool {
	if d.Since == 0 || d.Fence.Less(record.PeekBallot(enc)) {
		return false
	}
	dead, _ := record.Dead(enc, uint32(d.Since.Time().Unix()))
	return dead
}
