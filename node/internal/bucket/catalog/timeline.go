package catalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"gocloud.dev/gcerrors"

	"kai/backup"
)

const (
	// recheckInterval is how long a Timeline trusts what it has read of manifests and of the log.
	recheckInterval = 5 * time.Minute
	// namesTimeout bounds the first request of a refresh, which shows whether the bucket responds.
	namesTimeout = 10 * time.Second
)

// Timeline is List for a node, which repeats it. It reads each manifest once and holds one at a time, and it takes the
// end of the log from the node instead of from the log's headers. The zero value is ready for use. It is not safe for
// concurrent use.
type Timeline struct {
	complete map[string]knownSnapshot
	logs     map[string][]Window
	checked  time.Time // when the manifests were last compared with complete
	logged   time.Time // when logs was listed; zero if a snapshot has come or gone since
}

type knownSnapshot struct {
	Info
	written time.Time // of its manifest
}

// Refresh describes all snapshots, oldest first, with the progress of those under way. recoveryPoint is that of the
// node's cluster, or zero without continuous backup. After an error, the next call continues from what this one read.
func (t *Timeline) Refresh(
	ctx context.Context, b *backup.Bucket, cluster string, recoveryPoint time.Time,
) ([]Info, error) {
	infos, err := t.snapshots(ctx, b)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(infos, func(a, b Info) int {
		return cmp.Or(a.Cut.Compare(b.Cut), cmp.Compare(a.Snapshot, b.Snapshot))
	})
	if time.Since(t.logged) > recheckInterval {
		logs, err := listLogs(ctx, b, infos)
		if err != nil {
			return nil, err
		}
		t.logs, t.logged = logs, time.Now()
	}
	var end logEnd
	for _, s := range infos {
		if s.State == StateComplete && s.Cluster == cluster && !recoveryPoint.IsZero() {
			end = logEnd{base: s.Snapshot, cluster: cluster, at: recoveryPoint}
		}
	}
	setWindows(infos, t.logs, end)
	return infos, nil
}

func (t *Timeline) snapshots(ctx context.Context, b *backup.Bucket) (infos []Info, err error) {
	listing, cancel := context.WithTimeout(ctx, namesTimeout)
	defer cancel()
	ids, err := backup.Names(listing, b)
	if err != nil {
		return nil, fmt.Errorf("cannot list the snapshots: %w", err)
	}
	if t.complete == nil {
		t.complete = map[string]knownSnapshot{}
	}
	slices.Sort(ids)
	maps.DeleteFunc(t.complete, func(id string, _ knownSnapshot) bool {
		_, found := slices.BinarySearch(ids, id)
		if !found {
			t.logged = time.Time{} // a prune also shortens the log
		}
		return !found
	})
	recheck := time.Since(t.checked) > recheckInterval
	for _, id := range ids {
		known, cached := t.complete[id]
		if !cached || recheck {
			if known, err = t.read(ctx, b, id); err != nil {
				return nil, err
			}
		}
		if known.Snapshot != "" {
			infos = append(infos, known.Info)
		}
	}
	if recheck {
		t.checked = time.Now()
	}
	return infos, nil
}

// read describes one snapshot, unless its manifest is the known one. The result is empty for one that is being removed.
func (t *Timeline) read(ctx context.Context, b *backup.Bucket, id string) (s knownSnapshot, err error) {
	if s.written, err = backup.ManifestTime(ctx, b, id); err != nil {
		return s, err
	}
	if known, cached := t.complete[id]; cached && known.written.Equal(s.written) {
		return known, nil
	}
	delete(t.complete, id)
	summary := backup.Summarize(ctx, b, id)
	if gcerrors.Code(summary.Err) == gcerrors.NotFound {
		return s, nil
	}
	switch s.Info = infoOf(summary); s.State {
	case StateComplete:
		t.complete[id], t.logged = s, time.Time{}
	case StateInProgress:
		s.Done, _ = backup.Progress(ctx, b, id) // the nodes replace an unreadable part; the rest still counts
	}
	return s, ctx.Err()
}
