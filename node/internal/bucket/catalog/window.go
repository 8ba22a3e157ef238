package catalog

import (
	"context"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/continuous"
)

// MaxIdle is the longest time without a log object that idle nodes explain.
const MaxIdle = 2 * continuous.Heartbeat

// Window is a period to which the data can be restored.
type Window struct{ From, Until time.Time }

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
			if last := len(periods) - 1; last >= 0 && o.Time.Sub(periods[last].Until) <= MaxIdle {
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
			if period.Until.After(until) && period.From.Sub(until) <= MaxIdle {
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
