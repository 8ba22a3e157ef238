package archive

import (
	"context"
	"time"

	"kai/backup"
)

// A poll takes several listings, which the clouds bill like writes. So a node with nothing to do rests: it reads the
// seal and the notice, and polls only if they have changed. All decisions are still made by polls.
const (
	restStep = cloudPoll / 2
	// listWithin bounds the time between two listings of the snapshots, which find a request whose notice could not
	// be written. The probe of "kai backup seal --lost" takes a node for lost if it is silent for 90 seconds.
	listWithin = 80 * time.Second
	// longestRest bounds the time in which a lost pack, manifest or registration goes unnoticed.
	longestRest = 20 * time.Minute
)

// pause returns when the next poll is due. The last one began at polled.
func (a *Archiver) pause(ctx context.Context, polled time.Time) {
	if !a.rests {
		a.sleep(ctx, a.o.Poll)
		return
	}
	for step, listed := 1, polled; a.sleep(ctx, restStep) && time.Since(polled) < longestRest; step++ {
		if step%2 == 0 && (a.hasWork() || a.sealedOrNotified(ctx)) {
			return
		}
		if time.Since(listed)+restStep > listWithin {
			listed = time.Now()
			if a.snapshotsChanged(ctx) {
				return
			}
		}
	}
}

// sleep returns false if ctx ends or PollSoon is called first.
func (a *Archiver) sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-a.wake:
	case <-time.After(d):
		return true
	}
	return false
}

// hasWork reports whether a poll is needed even if no command has written to the bucket.
func (a *Archiver) hasWork() bool {
	a.mu.Lock()
	busy := len(a.jobs) > 0 || a.problems != [problemKinds]string{}
	a.mu.Unlock()
	h := &a.health
	unsettled := h.newest.State == backup.Complete && !h.trusted || h.partial || !h.lost.IsZero()
	unsettled = unsettled || time.Now().Before(a.awakeUntil)
	stopping := a.left() || a.o.Quiet() || a.o.Ended()
	return busy || unsettled || stopping || a.o.Horizon.Pinned() || a.anyInProgress() || a.due(true) != "" ||
		a.pruneDue()
}

func (a *Archiver) anyInProgress() bool {
	return len(a.catalog.Select(a.o.Founding.ClusterID, backup.InProgress)) > 0
}

// sealedOrNotified also returns true after a failure, which the poll then reports.
func (a *Archiver) sealedOrNotified(ctx context.Context) bool {
	if ended, err := a.o.Generation.Ended(ctx); ended || err != nil {
		return true
	}
	b, err := a.o.Bucket(ctx)
	if err != nil {
		return true
	}
	notice, err := backup.LastNotice(ctx, b.Unlimited())
	if err != nil || notice.Equal(a.notice) {
		return err != nil
	}
	// The command may have marked a pack as damaged, which the next audit finds.
	a.notice, a.awakeUntil = notice, a.health.nextAudit.Add(2*a.o.Poll)
	return true
}

// snapshotsChanged also returns true after a failure.
func (a *Archiver) snapshotsChanged(ctx context.Context) bool {
	b, err := a.o.Bucket(ctx)
	if err != nil || a.catalog.Refresh(ctx, b.Unlimited()) != nil {
		return true
	}
	newest, _ := a.selectNewest(b)
	return a.anyInProgress() || !sameSnapshot(newest, a.health.newest)
}
