package backup

import (
	"context"
	"path"
	"slices"
	"sync"
	"time"

	"gocloud.dev/blob"
)

// LogOverlap is how far before a snapshot's cut the log is replayed, to allow for clocks that differ.
const LogOverlap = 30 * time.Second

// LogPruner is the Dependent that prunes the log. It keeps a cluster's log back to its oldest recent snapshot.
type LogPruner struct{}

// Prune implements Dependent. It needs no key.
func (LogPruner) Prune(
	ctx context.Context, b *Bucket, o PruneOptions, retained []Retained,
) (objects int, bytes int64, err error) {
	if o.uses == nil {
		if o.uses, err = findUses(ctx, b, o, nil); err != nil {
			return 0, 0, err
		}
	}
	clusters, generations, err := prunableLogs(ctx, b, o.uses, retained)
	if err != nil {
		return 0, 0, err
	}
	clusters = slices.DeleteFunc(clusters, func(id string) bool { return !o.uses.mayPrune(o, id, generations) })
	recent := slices.DeleteFunc(slices.Clone(retained), func(s Retained) bool { return !s.Recent })
	var mu sync.Mutex
	var obsolete []string
	err = inParallel(ctx, smallRequests, len(clusters), func(ctx context.Context, i int) error {
		since, err := logNeededSince(ctx, b, o, clusters[i], generations[clusters[i]].storedGeneration, recent)
		if err != nil || since.IsZero() {
			return err
		}
		return WalkLog(ctx, b, clusters[i], time.Time{}, func(o LogObject) bool {
			if !o.Time.Before(since) {
				return false
			}
			mu.Lock()
			defer mu.Unlock()
			obsolete, bytes = append(obsolete, o.Name), bytes+o.Size
			return true
		})
	})
	if err == nil && !o.DryRun {
		err = dropAll(ctx, b, smallRequests, obsolete)
	}
	return len(obsolete), bytes, err
}

// prunableLogs returns the clusters whose logs a prune may judge, and the generations of those that are registered.
func prunableLogs(
	ctx context.Context, b *Bucket, u *uses, retained []Retained,
) (clusters []string, generations map[string]traced, err error) {
	wanted := map[string]bool{}
	err = list(ctx, b, logDir, true, func(dir *blob.ListObject) error {
		cluster := path.Base(dir.Key)
		salvaged := slices.ContainsFunc(retained, func(s Retained) bool { return SalvageLog(s.Snapshot) == cluster })
		wanted[cluster] = !salvaged && !slices.Contains(u.sources, cluster)
		return nil
	})
	if err == nil {
		generations, err = u.trace(ctx, b, wanted)
	}
	if err != nil {
		return nil, nil, err
	}
	unknown := map[string]bool{}
	for cluster, is := range wanted {
		if _, registered := generations[cluster]; is && registered {
			clusters = append(clusters, cluster)
		} else if is {
			unknown[cluster] = true
		}
	}
	if len(unknown) == 0 {
		return clusters, generations, nil
	}
	// A generation that has begun since the prune did may depend on a snapshot that the prune has not seen.
	r, err := listRegistry(ctx, b)
	if err != nil {
		return nil, nil, err
	}
	begun, err := r.trace(ctx, b, unknown)
	for cluster := range unknown {
		if _, registered := begun[cluster]; !registered {
			clusters = append(clusters, cluster)
		}
	}
	return clusters, generations, err
}

// logNeededSince returns the time before which a cluster's log is obsolete, or zero if all of it stays. g is nil if the
// cluster is not registered.
func logNeededSince(
	ctx context.Context, b *Bucket, o PruneOptions, cluster string, g *storedGeneration, recent []Retained,
) (since time.Time, err error) {
	end, err := g.end(ctx, b)
	if err != nil {
		return since, err
	}
	start, err := g.start(ctx, b)
	if err != nil {
		return since, err
	}
	own := slices.DeleteFunc(slices.Clone(recent), func(s Retained) bool { return s.Cluster != cluster })
	open := g != nil && g.sealed == nil
	originStays := slices.ContainsFunc(recent, func(s Retained) bool { return s.Snapshot == BaseOf(start.Snapshot) })
	since = time.Now().AddDate(100, 0, 0)
	switch {
	case o.uses.wholeLogs[cluster], len(own) < o.Keep && cluster != o.Forget && (open || originStays):
		return time.Time{}, nil // the start of its log extends its origin
	case len(own) > 0 && (end.Lost || own[0].Snapshot != end.Snapshot): // a final snapshot needs no log
		since = own[0].Cut.Add(-LogOverlap)
	}
	// A tail has the cluster's log from its base on, even if the cluster has completed later snapshots.
	tails := []string{end.Snapshot}
	for name, by := range o.uses.origins {
		if by == cluster {
			tails = append(tails, name)
		}
	}
	for _, s := range recent {
		extends := func(name string) bool { return IsTail(name) && BaseOf(name) == s.Snapshot }
		if from := s.Cut.Add(-LogOverlap); from.Before(since) && slices.ContainsFunc(tails, extends) {
			since = from
		}
	}
	return since, nil
}
