package backup

import (
	"context"
	"fmt"
	"time"

	"gocloud.dev/blob"
)

// eachSnapshot calls f with the ID of every snapshot, in the order of their names.
func eachSnapshot(ctx context.Context, b *Bucket, f func(id string) error) error {
	return list(ctx, b, snapshotsDir, true, func(o *blob.ListObject) error {
		if !o.IsDir {
			return nil
		}
		return f(snapshotOf(o.Key))
	})
}

// Names returns the IDs of all snapshots without reading any of them.
func Names(ctx context.Context, b *Bucket) (ids []string, err error) {
	err = eachSnapshot(ctx, b, func(id string) error {
		ids = append(ids, id)
		return nil
	})
	return ids, err
}

// Summarize reads one entry of List.
func Summarize(ctx context.Context, b *Bucket, id string) Summary {
	m, err := Open(ctx, b, id)
	if err == nil {
		return Summary{Begin: m.Begin, Manifest: m}
	}
	var s Summary
	if s.Err = document(ctx, b, beginKey(id), &s.Begin); s.Err != nil {
		s.Begin = Begin{Snapshot: id}
	}
	if !missing(err) { // BEGIN still tells the cluster and the time of an unreadable manifest
		s.Err = err
	}
	return s
}

// ManifestTime returns when a snapshot's manifest was last written, or the zero time if it has none.
func ManifestTime(ctx context.Context, b *Bucket, id string) (written time.Time, err error) {
	switch attributes, err := stat(ctx, b, manifestKey(id)); {
	case err == nil:
		return attributes.ModTime, nil
	case !missing(err):
		return written, fmt.Errorf("backup: stat %s: %w", manifestKey(id), err)
	}
	return written, nil
}

// Pending returns the ID of a cluster's newest snapshot if that is in progress at now, and otherwise "". It reads no
// manifests.
func Pending(ctx context.Context, b *Bucket, cluster string, now time.Time) (id string, err error) {
	all, err := outlines(ctx, b)
	for _, s := range all {
		switch {
		case s.Cluster != cluster:
		case s.Complete():
			id = ""
		case now.Before(s.Expires):
			id = s.Snapshot
		}
	}
	return id, err
}
