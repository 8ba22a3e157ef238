package backupctl

import (
	"context"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/continuous"
)

// Window is a period to which the data can be restored.
type Window struct{ From, Until time.Time }

// addWindows sets the restorable periods of infos, which describe all. It follows the watermarks only for the latest
// point, and otherwise judges by the names of the objects, because a day's log has tens of thousands.
func (c Controller) addWindows(ctx context.Context, all []backup.Summary, infos []Info) error {
	logs := map[string][]backup.LogObject{}
	for _, s := range all {
		if _, listed := logs[s.Cluster]; listed || !s.Complete() {
			continue
		}
		var err error
		if logs[s.Cluster], err = backup.ListLog(ctx, c.Bucket, s.Cluster, s.Cut); err != nil {
			return err
		}
	}
	// This fails if the key is missing or the bucket has several clusters. The names of the objects must do then.
	var latest *continuous.Point
	if logged, err := backup.HasLog(ctx, c.Bucket); err != nil {
		return err
	} else if logged {
		latest, _ = c.findPoint(ctx, "", time.Time{})
	}
	for i, s := range all {
		if !s.Complete() {
			continue
		}
		until := s.Cut
		for _, o := range logs[s.Cluster] {
			if o.Time.After(until) && o.Time.Sub(until) <= maxIdle {
				until = o.Time
			}
		}
		if latest != nil && (s.Snapshot == latest.Base.Snapshot || s.Cluster == latest.Cluster && until.After(latest.End)) {
			until = latest.End
		}
		if from := s.Manifest.Completed; until.After(from) {
			infos[i].RestorableFrom, infos[i].RestorableUntil = from, until
		}
	}
	return ctx.Err()
}

// Windows joins the restorable periods of the snapshots, oldest first.
func Windows(infos []Info) (all []Window) {
	infos = slices.SortedFunc(slices.Values(infos), func(a, b Info) int {
		return a.RestorableFrom.Compare(b.RestorableFrom)
	})
	for _, s := range infos {
		switch last := len(all) - 1; {
		case s.RestorableUntil.IsZero():
		case last < 0 || s.RestorableFrom.After(all[last].Until):
			all = append(all, Window{s.RestorableFrom, s.RestorableUntil})
		case s.RestorableUntil.After(all[last].Until):
			all[last].Until = s.RestorableUntil
		}
	}
	return all
}
