package backup

import (
	"context"
	"slices"
	"time"
)

// keepWindow adds to u what a restore to any time within o.Window needs. For each generation that had not ended when
// the window began, that is:
//
//   - its snapshots back to the newest one that was complete by then, which makes LogPruner keep the log after it;
//   - if it has no such snapshot, all of them, its whole log, and the snapshot that it started from.
//
// A generation's log extends only its own snapshots and its origin, so a cluster that wakes often needs many.
func (u *uses) keepWindow(ctx context.Context, b *Bucket, o PruneOptions, all []Summary) error {
	complete := slices.DeleteFunc(slices.Clone(all), func(s Summary) bool {
		return !s.Complete() || s.Cluster == o.Forget
	})
	if o.Window <= 0 || len(complete) <= o.Keep { // Keep then retains every snapshot, and the log between them
		return nil
	}
	since := b.Now().Add(-o.Window)
	generations := u.named(o.Name).notEndedBy(since)
	clusters, starts := make([]string, len(generations)), make([]Sealed, len(generations))
	err := inParallel(ctx, smallRequests, len(generations), func(ctx context.Context, i int) (err error) {
		if clusters[i], err = generations[i].cluster(ctx, b); err == nil {
			starts[i], err = generations[i].start(ctx, b)
		}
		return err
	})
	if err != nil {
		return err
	}
	byCluster, present := map[string][]Begin{}, map[string]bool{}
	for _, s := range complete {
		byCluster[s.Cluster], present[s.Snapshot] = append(byCluster[s.Cluster], s.Begin), true
	}
	u.wholeLogs = map[string]bool{}
	for i, cluster := range clusters {
		reached, err := u.keepBackTo(ctx, b, byCluster[cluster], since)
		if err != nil {
			return err
		}
		if reached || cluster == o.Forget {
			continue
		}
		u.wholeLogs[cluster] = true
		if origin := BaseOf(starts[i].Snapshot); present[origin] {
			u.snapshots[origin] = true
			u.origins[starts[i].Snapshot] = starts[i].Cluster // for the log that a tail lists
		}
	}
	return nil
}

// notEndedBy returns the registered generations that are open, or were sealed after t.
func (r registry) notEndedBy(t time.Time) (generations []*storedGeneration) {
	for _, all := range r {
		for _, g := range all {
			if g.founded != nil && (g.sealed == nil || g.sealed.ModTime.After(t)) {
				generations = append(generations, g)
			}
		}
	}
	return generations
}

// keepBackTo keeps a cluster's snapshots, given oldest first, back to the newest that was complete at t. It reports
// whether there is one. The cut does not decide, because a snapshot may hold any write from before its completion.
func (u *uses) keepBackTo(ctx context.Context, b *Bucket, snapshots []Begin, t time.Time) (reached bool, err error) {
	for _, s := range slices.Backward(snapshots) {
		if s.Cut.After(t) {
			u.snapshots[s.Snapshot] = true
			continue
		}
		m, err := Open(ctx, b, s.Snapshot)
		if IsDamage(err) {
			continue // nothing can be restored from it
		} else if err != nil {
			return false, err
		}
		u.snapshots[s.Snapshot] = true
		if !m.Completed.After(t) {
			return true, nil
		}
	}
	return false, nil
}
