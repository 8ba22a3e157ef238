package archive

import (
	"context"
	"fmt"
	"slices"
	"time"

	"kai/backup"
)

// auditPolls is the number of polls between two audits, for each list request (1,000 packs) that an audit takes.
const auditPolls = 6

// health is what the node knows about the snapshot that a restore would use.
type health struct {
	newest    backup.Listed // State is Absent if there is none
	trusted   bool
	unusable  int  // missing or damaged packs at the last audit
	partial   bool // it lacked partitions at the last audit
	nextAudit time.Time
	// lost is the cut of a snapshot that was deleted or damaged and has no usable successor yet; zero if none.
	lost time.Time
}

func sameSnapshot(a, b backup.Listed) bool { return a.Snapshot == b.Snapshot && a.Cut.Equal(b.Cut) }

// observe refreshes the catalog, checks the newest snapshot, and publishes the result to the status and the horizon.
func (a *Archiver) observe(ctx context.Context, b *backup.Bucket) error {
	h := &a.health
	before := h.newest
	if before.State == backup.Complete {
		// The listing does not show that a snapshot was deleted and begun again under the same name.
		if complete, err := backup.IsComplete(ctx, b, before.Snapshot); err != nil {
			return err
		} else if !complete {
			a.catalog.Forget(before.Snapshot)
		}
	}
	if err := a.catalog.Refresh(ctx, b); err != nil {
		return err
	}
	a.report(ctx, answerProblem, a.acknowledge(ctx, b))
	h.newest, h.trusted = a.selectNewest(b)
	if !sameSnapshot(before, h.newest) {
		h.unusable, h.partial, h.nextAudit = 0, false, time.Time{}
	}
	if h.newest.Cut.Before(before.Cut) && a.catalog.State(before.Snapshot) != backup.Complete {
		a.noteLoss(before, "was deleted from the bucket or is unreadable")
	}
	if err := a.audit(ctx, b); err != nil {
		return err
	}
	var usable, horizon time.Time
	if h.unusable == 0 {
		usable = h.newest.Cut
	}
	if h.trusted {
		horizon = usable
	}
	a.noteGap(usable)
	if usable.Before(h.lost) {
		a.counters.failures.Add(1) // at every poll, so that the alert fires if the loss lasts
	} else if !h.lost.IsZero() {
		h.lost = time.Time{}
		a.setProblem(lossProblem, "")
		a.o.Logger.Info("the bucket holds a complete snapshot again", "snapshot", h.newest.Snapshot)
	}
	a.mu.Lock()
	if a.newest, a.newestName = usable, h.newest.Snapshot; usable.IsZero() {
		a.newestName = ""
	}
	a.mu.Unlock()
	return a.advanceHorizon(ctx, b, horizon)
}

// advanceHorizon allows purges up to a cut, unless a pin holds them back. While a cluster loads or stops, each of its
// nodes has a pin, so these are then not read: there is no cut yet, or the horizon can stay where it is.
func (a *Archiver) advanceHorizon(ctx context.Context, b *backup.Bucket, cut time.Time) (err error) {
	var pinned time.Time
	if !cut.IsZero() {
		if a.left() || a.o.Quiet() {
			return nil
		}
		if pinned, err = backup.Pinned(ctx, b); err != nil {
			return err
		}
	}
	a.o.Horizon.Observe(cut, pinned)
	return nil
}

// selectNewest returns the newest trusted snapshot. If there is none, as after an upgrade or a key change, it
// returns the newest of any kind, whose age is reported but which allows no purge.
func (a *Archiver) selectNewest(b *backup.Bucket) (newest backup.Listed, trusted bool) {
	all := a.catalog.Select(a.o.Founding.ClusterID, backup.Complete)
	for _, s := range slices.Backward(all) {
		if a.trusts(b, s.Key, s.Signed) || a.health.trusted && sameSnapshot(s, a.health.newest) {
			return s, true
		}
	}
	if len(all) > 0 {
		newest = all[len(all)-1]
	}
	return newest, false
}

// trusts reports whether the node may act on a manifest.
func (a *Archiver) trusts(b *backup.Bucket, key string, signed bool) bool {
	return b.Key.Writes(key) && (b.Key == nil || signed)
}

// audit checks, when it is due, that the newest snapshot has a readable manifest and all of its packs.
func (a *Archiver) audit(ctx context.Context, b *backup.Bucket) error {
	h := &a.health
	if h.newest.State != backup.Complete || time.Now().Before(h.nextAudit) {
		return nil
	}
	m, err := backup.Open(ctx, b, h.newest.Snapshot)
	if err != nil {
		a.catalog.Forget(h.newest.Snapshot)
		return err
	}
	if !m.Cut.Equal(h.newest.Cut) || b.Signed(m) != h.newest.Signed {
		a.catalog.Forget(h.newest.Snapshot) // it was replaced; the next poll judges it again
		h.trusted = h.trusted && a.trusts(b, m.Key, b.Signed(m))
	}
	unusable, err := backup.Unusable(ctx, b, m)
	if err != nil {
		return err
	}
	if len(unusable) > 0 && h.unusable == 0 {
		a.noteLoss(h.newest, fmt.Sprintf("has missing or damaged packs (%d)", len(unusable)))
	}
	h.unusable = len(unusable)
	h.partial = slices.ContainsFunc(m.Entries, func(e backup.Entry) bool { return e.Unavailable != "" })
	h.nextAudit = time.Now().Add(auditPolls * a.o.Poll * time.Duration(1+len(m.Packs())/1000))
	return a.replaceIfServed(ctx, m)
}

func (a *Archiver) noteLoss(s backup.Listed, what string) {
	if now := a.o.Wall(); s.Cut.After(now) {
		s.Cut = now // no replacement could reach a cut in the future
	}
	if s.Cut.After(a.health.lost) {
		a.health.lost = s.Cut
	}
	why := fmt.Sprintf("snapshot %s %s; the nodes are taking a new one; "+
		"check the bucket's lifecycle rules and who can write to it", s.Snapshot, what)
	a.setProblem(lossProblem, why)
	a.o.Logger.Error("the newest snapshot cannot be restored", "bucket", a.o.URL, "snapshot", s.Snapshot, "error", why)
}
