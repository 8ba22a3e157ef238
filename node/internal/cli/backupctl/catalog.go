package backupctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"gocloud.dev/gcerrors"

	"kai/backup"
)

// Count is the number of user records in a snapshot.
type Count struct {
	Records int64 `json:"records"`
	// Exact is false if Records is an upper bound: older builds also counted tombstones and internal records.
	Exact bool `json:"records_exact"`
}

func countOf(m *backup.Manifest) Count {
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
	// RestorableFrom and RestorableUntil bound the times to which the log extends this snapshot. Only List sets them.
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
	info.Done, info.Count, info.Completed = m.Partitions, countOf(m), m.Completed
	seen := map[backup.PackID]bool{}
	for _, e := range m.Entries {
		info.Bytes += e.Bytes
		info.Uploaded += e.Uploaded
		for _, pack := range e.Packs {
			if !seen[pack.ID] {
				seen[pack.ID] = true
				info.Packs++
				info.PackBytes += pack.Size
			}
		}
	}
	return info
}

// List describes all snapshots, oldest first.
func (c Controller) List(ctx context.Context) ([]Info, error) {
	all, err := backup.List(ctx, c.Bucket)
	if err != nil {
		return nil, err
	}
	infos := make([]Info, len(all))
	for i, s := range all {
		infos[i] = infoOf(s)
	}
	return infos, c.addWindows(ctx, infos)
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

// Find opens the named snapshot, or the newest complete one if name is empty.
func (c Controller) Find(ctx context.Context, name string) (*backup.Manifest, error) {
	if name == "" {
		return c.findNewest(ctx)
	}
	m, err := backup.Open(ctx, c.Bucket, name)
	if notFound(err) {
		return nil, fmt.Errorf("there is no complete snapshot %q: see kai backup list", name)
	}
	return m, err
}

// findNewest refuses to choose between clusters: after a loss, the newest snapshot may be that of the empty
// replacement. Generations of one name count as one cluster.
func (c Controller) findNewest(ctx context.Context) (*backup.Manifest, error) {
	all, err := backup.List(ctx, c.Bucket)
	if err != nil {
		return nil, err
	}
	present := map[string]bool{}
	for _, s := range all {
		present[s.Cluster] = true
	}
	heirs, err := backup.Heirs(ctx, c.Bucket, present, true)
	if err != nil {
		return nil, err
	}
	candidates := map[string]string{}
	for _, s := range all {
		if s.Complete() {
			candidates[cmp.Or(heirs[s.Cluster], s.Cluster)] = s.Snapshot + " of cluster " + s.Cluster
		}
	}
	if len(candidates) > 1 {
		return nil, usagef("the bucket holds snapshots of several clusters, so name one: the newest are %s",
			strings.Join(slices.Sorted(maps.Values(candidates)), ", "))
	}
	switch s := newest(all, ""); {
	case s.Err != nil:
		return nil, newestUnreadable(s)
	case s.Manifest == nil:
		return nil, errors.New("there is no complete snapshot in the bucket: take one with kai backup create")
	default:
		return s.Manifest, nil
	}
}

// newest returns the newest snapshot of a cluster ("" for any) that was completed, even if it is unreadable now.
// A snapshot whose cluster and time cannot be read takes precedence, because it may be the newest.
func newest(all []backup.Summary, cluster string) backup.Summary {
	var found, unidentified backup.Summary
	for _, s := range all {
		switch {
		case !s.Complete() && (s.Err == nil || notFound(s.Err)): // in progress, or being removed
		case s.Err != nil && s.Cluster == "":
			unidentified = s
		case cluster == "" || s.Cluster == cluster:
			found = s
		}
	}
	if unidentified.Err != nil {
		unidentified.Key = found.Key // the best guess at the nodes' key
		return unidentified
	}
	return found
}

// newestUnreadable refuses to fall back to an older snapshot silently.
func newestUnreadable(s backup.Summary) error {
	return fmt.Errorf("the newest snapshot, %s, cannot be read: %w; if it is lost, name an older one from "+
		"kai backup list", s.Snapshot, s.Err)
}

func notFound(err error) bool { return gcerrors.Code(err) == gcerrors.NotFound }
