package quorum

import (
	"time"

	"kai/node/message"
	"kai/node/ring"
)

// loader is a local replica that may serve a partition before it has loaded it.
type loader interface {
	Unloaded(ring.Partition) bool
}

// awaitsBucket reports whether a hedge should wait, because the value probably comes from the cluster's initial
// snapshot. Another replica would only read the same bytes from the same bucket. o.mu is held.
func (o *readOp) awaitsBucket(now time.Duration) bool {
	if o.have || !o.isLoading() {
		return false
	}
	if o.hedgeFrom == 0 {
		o.hedgeFrom = now + o.timeout/8
	}
	return now < o.hedgeFrom
}

// isLoading reports whether a replica is known not to have loaded the key's partition. o.mu is held.
func (o *readOp) isLoading() bool {
	for summed := o.sums.pending; summed != 0; summed &= summed - 1 {
		if o.sums.of[summed.first()] == message.OriginSum {
			return true
		}
	}
	if o.valued < 0 {
		return false
	}
	local, ok := o.g.members[o.valued].replica.(loader)
	return ok && local.Unloaded(o.p)
}
