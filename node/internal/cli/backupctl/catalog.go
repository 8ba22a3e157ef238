package backupctl

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"gocloud.dev/gcerrors"

	"kai/backup"
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/lost"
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
		return nil, usagef("%s is no snapshot, but snapshot %s and the log up to a hibernation: only "+
			"export, verify, drill and restore without --time accept it", name, backup.BaseOf(name))
	}
	return lost.Open(ctx, c.Bucket, name)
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
	heirs, err := generation.Successors(ctx, c.Bucket, present)
	if err != nil {
		return nil, err
	}
	candidates, newest := map[string]string{}, ""
	for _, s := range all {
		if s.Cluster == "" || !s.Complete() && s.Err == nil {
			continue
		}
		newest = s.Cluster
		if s.Complete() || unread(s) {
			candidates[cmp.Or(heirs[s.Cluster], s.Cluster)] = s.Snapshot + " of cluster " + s.Cluster
		}
	}
	if len(candidates) > 1 {
		return nil, usagef("the bucket holds snapshots of several clusters, so name one: the newest are %s",
			strings.Join(slices.Sorted(maps.Values(candidates)), ", "))
	}
	s, err := backup.PlanSources(all, backup.Founded{Cluster: newest}, time.Time{})
	if err != nil {
		return nil, err
	}
	if s.Base == nil {
		return nil, errors.New("there is no complete snapshot in the bucket: take one with kai backup create")
	}
	return s.Base, nil
}

// latestSources returns the sources of a cluster's latest point.
func (c Controller) latestSources(ctx context.Context, cluster string) (backup.Sources, error) {
	all, err := backup.List(ctx, c.Bucket)
	if err != nil {
		return backup.Sources{}, err
	}
	return backup.LatestSources(ctx, c.Bucket, all, cluster)
}

// unread reports whether a snapshot could not be read, although it is neither missing, damaged nor forged.
func unread(s backup.Summary) bool {
	return s.Err != nil && !backup.IsDamage(s.Err) && !errors.Is(s.Err, backup.ErrUnauthenticated)
}

func notFound(err error) bool { return gcerrors.Code(err) == gcerrors.NotFound }
