package memcache

import (
	"context"
	"sync/atomic"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/rawio"
)

const (
	// lookEvery is the interval of sweeps.
	lookEvery = 250 * time.Millisecond
	// checkedReads is how many of its first reads a connection follows with a check for the client's close. A client
	// that sends its commands and closes (printf | nc) is therefore ended at once. One that sends more probably stays.
	checkedReads = 16
)

// closeCheck saves a system call for each request. A close that arrives together with the last data causes no further
// notice from the kernel, so only another read would find it. After checkedReads, a connection skips that read, and the
// sweep checks for the close if the connection then stays idle.
type closeCheck struct {
	reads uint32
	waits atomic.Uint64 // that began without the check
	// These belong to the sweep: the value of waits at its last pass, and at its last check.
	saw, looked uint64
}

// wait reports whether the connection may wait for input without the check, and counts that.
func (t *closeCheck) wait() bool {
	if t.reads < checkedReads {
		t.reads++
		return false
	}
	t.waits.Add(1)
	return true
}

// overdue reports whether no further wait has begun since the last sweep, and the current one is still unchecked.
func (t *closeCheck) overdue() bool {
	n := t.waits.Load()
	if n == t.looked {
		return false
	}
	if n != t.saw {
		t.saw = n
		return false
	}
	t.looked = n
	return true
}

// sweep does the periodic work for a listener's connections until ctx ends. It may take a busy connection for a waiting
// one, which is harmless: it interrupts only those whose clients have closed.
func (l *listening) sweep(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-beat.Next(lookEvery):
			now := monotonic()
			l.server.totals[0].n[sheddingSeconds].Add(l.shedder.review(now))
			l.evictStalled()
			l.reviewMemory(now)
			l.server.expelOverdue()
			l.each(func(c *conn) {
				c.endSilentUpload(now)
				if rawio.ShortIsAll && !c.stopWait.awaited() && c.closeCheck.overdue() && c.socket.source.Over() {
					c.socket.interruptRead()
				}
			})
		}
	}
}
