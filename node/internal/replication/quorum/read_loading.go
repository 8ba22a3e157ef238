package quorum

import (
	"time"

	"kai/node/internal/wire/message"
)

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
	local := o.g.members[o.valued].local
	return local != nil && local.Unloaded(o.p)
}
