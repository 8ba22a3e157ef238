package backup

import (
	"context"
	"net/url"
	"path"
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
	recent := map[string][]time.Time{} // cuts by cluster, oldest first
	for _, s := range retained {
		if s.Recent {
			recent[s.Cluster] = append(recent[s.Cluster], s.Cut)
		}
	}
	var obsolete []LogObject
	err = list(ctx, b, logDir, true, func(dir *blob.ListObject) error {
		cluster := path.Base(dir.Key)
		cuts := recent[cluster]
		before := time.Now().AddDate(100, 0, 0)
		if len(cuts) > 0 {
			before = cuts[0].Add(-LogOverlap)
		}
		if len(cuts) < o.Keep && cluster != o.Forget {
			// The start of its log extends the snapshot that it was bootstrapped from.
			if open, err := unsealed(ctx, b, cluster); err != nil || open {
				return err
			}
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

// unsealed reports whether a cluster holds the newest generation of its name and has not ended.
func unsealed(ctx context.Context, b *Bucket, cluster string) (open bool, err error) {
	err = list(ctx, b, clustersDir, true, func(dir *blob.ListObject) error {
		name, err := url.PathUnescape(path.Base(dir.Key))
		if err != nil || !dir.IsDir {
			return nil
		}
		f, seal, err := Generations(ctx, b, name)
		open = open || f != nil && f.Cluster == cluster && seal == nil
		return err
	})
	return open, err
}
