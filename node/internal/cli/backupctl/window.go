package backupctl

import (
	"context"
	"slices"
	"time"

	"kai/backup"
)

// Window is a period to which the data can be restored.
type Window struct{ From, Until time.Time }

// addWindows sets the restorable periods of infos. It follows the watermarks only for the latest point, and otherwise
// judges by the names of the objects, because a day's log has tens of thousands.
func (c Controller) addWindows(ctx context.Context, infos []Info) error {
	logs, err := listLogs(ctx, c.Bucket, infos)
	if err != nil {
		return err
	}
	var end logEnd
	if logged, err := backup.HasLog(ctx, c.Bucket); err != nil {
		return err
	} else if logged {
		// This fails if the key is missing or the bucket has several clusters. The names of the objects must do then.
		if latest, _ := c.findPoint(ctx, "", time.Time{}); latest != nil {
			end = logEnd{base: latest.Base.Snapshot, cluster: latest.Cluster, at: latest.End}
		}
	}
	setWindows(infos, logs, end)
	return ctx.Err()
}

// listLogs returns, by cluster, the periods since its oldest complete snapshot in which its log has no long pause.
func listLogs(ctx context.Context, b *backup.Bucket, infos []Info) (map[string][]Window, error) {
	logs := map[string][]Window{}
	for _, s := range infos {
		if _, listed := logs[s.Cluster]; listed || s.State != StateComplete {
			continue
		}
		objects, err := backup.ListLog(ctx, b, s.Cluster, s.Cut)
		if err != nil {
			return nil, err
		}
		var periods []Window
		for _, o := range objects {
			if last := len(periods) - 1; last >= 0 && o.Time.Sub(periods[last].Until) <= maxIdle {
				periods[last].Until = o.Time
			} else {
				periods = append(periods, Window{o.Time, o.Time})
			}
		}
		logs[s.Cluster] = periods
	}
	return logs, nil
}

// logEnd says that a cluster's log extends the snapshot base up to a time. It is zero if that is unknown.
type logEnd struct {
	base, cluster string
	at            time.Time
}

func setWindows(infos []Info, logs map[string][]Window, end logEnd) {
	for i, s := range infos {
		if s.State != StateComplete {
			continue
		}
		until := s.Cut
		for _, period := range logs[s.Cluster] {
			if period.Until.After(until) && period.From.Sub(until) <= maxIdle {
				until = period.Until
			}
		}
		if end.base != "" && (s.Snapshot == end.base || s.Cluster == end.cluster && until.After(end.at)) {
			until = end.at
		}
		if until.After(s.Completed) {
			infos[i].RestorableFrom, infos[i].RestorableUntil = s.Completed, until
		}
	}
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
