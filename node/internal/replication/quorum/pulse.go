package quorum

import (
	"sync/atomic"
	"time"

	"kai/node/internal/base/clock"
)

// pulse tells whether this process has run lately. What came while it did not (it was stopped, or its machine out of memory) has waited in its connections.
// Who sent it has given up long ago, and may have written something newer through another node: a mutation of then would overwrite that.
type pulse struct {
	beat atomic.Int64 // when it was last known to run, by clock.Now; 0: nobody looks
	late atomic.Int64 // until when what comes may have waited so
}

// hung is how long a process has not run for what came meanwhile not to be taken; and how long after that it may still come.
const hung = 2 * time.Second

// Beat says that this process runs. Who calls it goes on with that, several times in 2 s. A replica that is unhealthy
// at two beats in a row counts as down, and requests that would need it fail at once. Replicas are not judged
// directly after a pause of this process, because the pause itself has ended its links.
func (c *Coordinator) Beat() {
	now := int64(clock.Now())
	if beat := c.pulse.beat.Load(); beat != 0 && now-beat > int64(hung) {
		c.pulse.late.Store(now + int64(hung))
	}
	c.pulse.beat.Store(now)
	if !c.pulse.stale(time.Duration(now)) {
		c.roster.look()
	}
}

// stale reports whether what is met at now may have come before this process stopped running for a while.
func (p *pulse) stale(now time.Duration) bool {
	beat := p.beat.Load()
	return beat != 0 && (int64(now)-beat > int64(hung) || int64(now) < p.late.Load())
}
