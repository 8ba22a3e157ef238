package continuous

import (
	"context"
	"time"
)

// passTimeout bounds the time that PassSnapshot adds to a stop.
const passTimeout = time.Second

// PassSnapshot extends the log past the cut of a final snapshot that has just been completed. The next start continues
// the log from that cut, and the snapshot serves only the times after its completion. Without a last round, the times
// between the previous object and that completion could not be restored.
//
// The snapshot holds every write, so a failure is only logged.
func (l *Log) PassSnapshot(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, passTimeout)
	defer cancel()
	if err := l.lastRound(limited); err != nil && ctx.Err() == nil {
		l.o.Logger.Warn("the log does not reach the final snapshot, so kai backup restore --time may refuse the "+
			"times just before it; check the bucket", "error", err)
	}
}

// lastRound uploads the partitions whose journals suffice. It does not scan, because a stop must not depend on the
// size of the data.
func (l *Log) lastRound(ctx context.Context) error {
	if l.stopped.Err() != nil {
		return l.closeAgain(ctx)
	}
	if err := l.stepping.Acquire(ctx, 1); err != nil {
		return err
	}
	defer l.stepping.Release(1)
	base := l.base()
	if base.IsZero() || !l.o.Enabled() || l.awaitsJump(base) {
		return nil
	}
	r := l.newRound(base)
	r.last = true
	_, err := r.fromJournals(ctx, l.duties())
	return err
}

// closeAgain repeats the closing round of the partitions that Close has uploaded.
func (l *Log) closeAgain(ctx context.Context) error {
	if err := l.closeLock.Acquire(ctx, 1); err != nil {
		return err
	}
	defer l.closeLock.Release(1)
	k := l.closer
	if k == nil || k.base == nil {
		return nil
	}
	return k.upload(ctx, k.base.Cut, func(p int) bool { return l.closed[p] == k.Number })
}
