// Package catalog describes what a bucket holds: its snapshots, the generations of a cluster, and the times that can
// be restored. Nodes and the backup commands share it.
//
// A count of records always means user records: values that clients stored, without tombstones or internal records.
package catalog

import (
	"context"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/continuous"
)

// Count is the number of user records in a snapshot.
type Count struct {
	Records int64 `json:"records"`
	// Exact is false if Records is an upper bound: older builds also counted tombstones and internal records.
	Exact bool `json:"records_exact"`
}

// CountOf returns the number of user records that a manifest states.
func CountOf(m *backup.Manifest) Count {
	n, exact := m.UserRecords()
	return Count{n, exact}
}

// Values of Info.State.
const (
	StateComplete   = "complete"
	StateInProgress = "under way"
	StateExpired    = "given up"
	StateUnreadable = "unreadable"
)

// Info describes a snapshot.
type Info struct {
	Snapshot   string    `json:"snapshot"`
	State      string    `json:"state"`
	Cut        time.Time `json:"cut"`
	Completed  time.Time `json:"completed,omitzero"`
	Cluster    string    `json:"cluster"`
	Partitions int       `json:"partitions"`
	Done       int       `json:"partitions_done"`
	Count
	Bytes     int64  `json:"bytes"`    // before compression
	Uploaded  int64  `json:"uploaded"` // compressed bytes that earlier snapshots did not have
	Packs     int    `json:"packs"`
	PackBytes int64  `json:"pack_bytes"`
	Parent    string `json:"parent,omitempty"`
	Error     string `json:"error,omitempty"`
	// RestorableFrom and RestorableUntil bound the times to which the log extends this snapshot. Describe
	// leaves them zero.
	RestorableFrom  time.Time `json:"restorable_from,omitzero"`
	RestorableUntil time.Time `json:"restorable_until,omitzero"`
}

func newInfo(b backup.Begin, state string) Info {
	return Info{
		Snapshot: b.Snapshot, State: state, Cut: b.Cut, Cluster: b.Cluster, Partitions: b.Partitions, Parent: b.Parent,
	}
}

// Describe summarizes a complete snapshot.
func Describe(m *backup.Manifest) Info {
	info := newInfo(m.Begin, StateComplete)
	info.Done, info.Count, info.Completed = m.Partitions, CountOf(m), m.Completed
	for _, e := range m.Entries {
		info.Bytes += e.Bytes
		info.Uploaded += e.Uploaded
	}
	for _, size := range m.Packs() {
		info.Packs++
		info.PackBytes += size
	}
	return info
}

func infoOf(s backup.Summary) Info {
	switch {
	case s.Err != nil:
		info := newInfo(s.Begin, StateUnreadable)
		info.Error = s.Err.Error()
		return info
	case s.Complete():
		return Describe(s.Manifest)
	case time.Now().After(s.Expires):
		return newInfo(s.Begin, StateExpired)
	}
	return newInfo(s.Begin, StateInProgress)
}

// List describes all snapshots, oldest first, with their restorable periods. latest opens the latest point of the log,
// or returns nil. Only that point is judged by its watermarks, and the rest by the names of the objects, because a
// day's log has tens of thousands.
func List(ctx context.Context, b *backup.Bucket, latest func() *continuous.Point) ([]Info, error) {
	all, err := backup.List(ctx, b)
	if err != nil {
		return nil, err
	}
	infos := make([]Info, len(all))
	for i, s := range all {
		infos[i] = infoOf(s)
	}
	logs, err := listLogs(ctx, b, infos)
	if err != nil {
		return nil, err
	}
	var end logEnd
	if logged, err := backup.HasLog(ctx, b); err != nil {
		return nil, err
	} else if logged {
		if p := latest(); p != nil {
			end = logEnd{base: p.Base.Snapshot, cluster: p.Cluster, at: p.End}
		}
	}
	setWindows(infos, logs, end)
	return infos, ctx.Err()
}
