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
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/bucket/continuous"
)

// List describes all snapshots, oldest first.
func (c Controller) List(ctx context.Context) ([]catalog.Info, error) {
	return catalog.List(ctx, c.Bucket, func() *continuous.Point {
		latest, _ := c.findPoint(ctx, "", time.Time{}) // fails without the key, or with several clusters
		return latest
	})
}

// Find opens the named snapshot, or the newest complete one if name is empty.
func (c Controller) Find(ctx context.Context, name string) (*backup.Manifest, error) {
	if name == "" {
		return c.findNewest(ctx)
	}
	if backup.IsTail(name) {
		return nil, usagef("%s is no snapshot, but snapshot %s and the log up to a hibernation: name none, "+
			"and restore with --time latest", name, backup.BaseOf(name))
	}
	m, err := backup.Open(ctx, c.Bucket, name)
	if notFound(err) {
		return nil, fmt.Errorf("there is no complete snapshot %q: see kai backup list", name)
	}
	return m, err
}

// Exists reports false only if the bucket certainly has no complete snapshot of that name.
func (c Controller) Exists(ctx context.Context, name string) bool {
	_, err := backup.Open(ctx, c.Bucket, name)
	return !notFound(err)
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

// newestOf is newest for the bucket's current snapshots.
func (c Controller) newestOf(ctx context.Context, cluster string) (backup.Summary, error) {
	all, err := backup.List(ctx, c.Bucket)
	return newest(all, cluster), err
}

// newestUnreadable refuses to fall back to an older snapshot silently.
func newestUnreadable(s backup.Summary) error {
	return fmt.Errorf("the newest snapshot, %s, cannot be read: %w; if it is lost, name an older one from "+
		"kai backup list", s.Snapshot, s.Err)
}

func notFound(err error) bool { return gcerrors.Code(err) == gcerrors.NotFound }
