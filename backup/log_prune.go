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
	registrations := sync.OnceValues(func() ([]Founded, error) { return Registrations(ctx, b) })
	var obsolete []LogObject
	err = list(ctx, b, logDir, true, func(dir *blob.ListObject) error {
		cluster := path.Base(dir.Key)
		all, err := registrations()
		if err != nil {
			return err
		}
		span, err := lifespanOf(ctx, b, all, cluster)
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
		last := before.UTC().Format(logHour)
		return walkLog(ctx, b, cluster, func(hour string) bool { return hour <= last }, func(o LogObject) {
			if o.Time.Before(before) {
				obsolete, bytes = append(obsolete, o), bytes+o.Size
			}
		})
	})
	if err == nil && !o.DryRun {
		err = sideBySide(ctx, len(obsolete), func(ctx context.Context, i int) error {
			return drop(ctx, b, obsolete[i].Name)
		})
	}
	return len(obsolete), bytes, err
}

// lifespan is how a generation began and ended. It is zero for a cluster that is not registered.
type lifespan struct {
	open   bool   // it has not ended
	origin string // the snapshot that it began with; set only if it has ended
	final  string // the snapshot that it ended with, if that holds every write and so needs no log
}

func lifespanOf(ctx context.Context, b *Bucket, all []Founded, cluster string) (span lifespan, err error) {
	i := slices.IndexFunc(all, func(f Founded) bool { return f.Cluster == cluster })
	if i < 0 {
		return span, nil
	}
	end, err := SealOf(ctx, b, all[i].Name, all[i].Generation)
	if end == nil {
		return lifespan{open: true}, err
	}
	if !end.Lost {
		span.final = end.Snapshot
	}
	start, err := SealOf(ctx, b, all[i].Name, all[i].Generation-1)
	if start != nil {
		span.origin = start.Snapshot
	}
	return span, err
}
