package backup

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"time"

	"gocloud.dev/blob"
)

// LogOverlap is how far before a snapshot's cut the log is replayed, to allow for clocks that differ.
const LogOverlap = 30 * time.Second

// LogPruner is the Dependent that prunes the log. It keeps a cluster's log back to its oldest recent snapshot.
type LogPruner struct{}

// Prune implements Dependent.
func (LogPruner) Prune(
	ctx context.Context, b *Bucket, o PruneOptions, retained []Retained,
) (objects int, bytes int64, err error) {
	recent, isRecent := map[string][]Begin{}, map[string]bool{} // by cluster, oldest first; by name
	for _, s := range retained {
		if s.Recent {
			recent[s.Cluster], isRecent[s.Snapshot] = append(recent[s.Cluster], s.Begin), true
		}
	}
	needed, err := objectsOfTails(ctx, b, *cmp.Or(o.tails, new([]string)), isRecent)
	if err != nil {
		return 0, 0, err
	}
	var registered registrationFinder
	var obsolete []string
	err = list(ctx, b, logDir, true, func(dir *blob.ListObject) error {
		cluster := path.Base(dir.Key)
		if o.sources != nil && slices.Contains(*o.sources, cluster) ||
			slices.ContainsFunc(retained, func(s Retained) bool { return SalvageLog(s.Snapshot) == cluster }) {
			return nil
		}
		f, err := registered.find(ctx, b, cluster)
		if err != nil {
			return err
		}
		span, err := lifespanOf(ctx, b, f)
		if err != nil {
			return err
		}
		own, before := recent[cluster], time.Now().AddDate(100, 0, 0)
		switch {
		case len(own) < o.Keep && cluster != o.Forget && (span.open || isRecent[span.origin]):
			return nil // the start of its log extends the snapshot that it was bootstrapped from
		case len(own) > 0 && own[0].Snapshot != span.final:
			before = own[0].Cut.Add(-LogOverlap)
		}
		return WalkLog(ctx, b, cluster, time.Time{}, func(o LogObject) bool {
			if o.Time.Before(before) && !needed[o.Name] {
				obsolete, bytes = append(obsolete, o.Name), bytes+o.Size
			}
			return o.Time.Before(before)
		})
	})
	if err == nil && !o.DryRun {
		err = dropAll(ctx, b, smallRequests, obsolete)
	}
	return len(obsolete), bytes, err
}

// objectsOfTails returns the objects of those tails whose base is kept.
func objectsOfTails(ctx context.Context, b *Bucket, tails []string, kept map[string]bool) (map[string]bool, error) {
	objects := map[string]bool{}
	for _, name := range tails {
		if !kept[BaseOf(name)] {
			continue
		}
		t, err := OpenTail(ctx, b, name)
		if err != nil {
			return nil, fmt.Errorf("the log was not pruned, because the objects of %s are unknown: %w", name, err)
		}
		for _, l := range t.Logs {
			for _, o := range l.Objects {
				objects[o.Name] = true
			}
		}
	}
	return objects, nil
}

// registrationFinder reads registrations on demand, newest first, because only recent generations have a log.
type registrationFinder struct {
	unread    []string
	byCluster map[string]*Founded // nil before the listing
}

// find returns nil for a cluster that is not registered.
func (r *registrationFinder) find(ctx context.Context, b *Bucket, cluster string) (_ *Founded, err error) {
	if r.byCluster == nil {
		if r.unread, err = registrationKeys(ctx, b); err != nil {
			return nil, err
		}
		r.byCluster = map[string]*Founded{}
	}
	for ; r.byCluster[cluster] == nil && len(r.unread) > 0; r.unread = r.unread[:len(r.unread)-1] {
		var f Founded
		if err := document(ctx, b, r.unread[len(r.unread)-1], &f); err == nil {
			r.byCluster[f.Cluster] = &f
		} else if !missing(err) {
			return nil, err
		}
	}
	return r.byCluster[cluster], nil
}

// lifespan is how a generation began and ended. It is zero for a cluster that is not registered.
type lifespan struct {
	open   bool   // it has not ended
	origin string // the snapshot that it began with; set only if it has ended
	final  string // the snapshot that it ended with, if that holds every write and so needs no log
}

func lifespanOf(ctx context.Context, b *Bucket, f *Founded) (span lifespan, err error) {
	if f == nil {
		return span, nil
	}
	end, err := SealOf(ctx, b, f.Name, f.Generation)
	if end == nil {
		return lifespan{open: true}, err
	}
	if !end.Lost {
		span.final = end.Snapshot
	}
	start, err := SealOf(ctx, b, f.Name, f.Generation-1)
	if start != nil {
		span.origin = BaseOf(start.Snapshot)
	}
	return span, err
}
