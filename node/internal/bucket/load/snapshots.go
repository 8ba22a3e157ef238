// Package load seeds replicas from snapshots. Load loads the snapshot that a new cluster starts from. A
// Preloader seeds a partition that moves to this node, so that peers send only what has changed since the snapshot.
package load

import (
	"context"
	"sync/atomic"
	"time"

	"kai/backup"
)

// Snapshots reads snapshots.
type Snapshots interface {
	// Open returns a snapshot's manifest, and pins the snapshot in holder's name until release is called.
	Open(ctx context.Context, snapshot, holder string) (m *backup.Manifest, release func(), err error)
	// Newest returns the cluster's newest complete snapshot, or nil. It is not called concurrently with itself.
	Newest(ctx context.Context) (*backup.Manifest, error)
	// Read passes the records of the wanted partitions to sink, which owns them.
	Read(ctx context.Context, m *backup.Manifest, want func(partition int) bool, sink backup.Sink) error
	// Backlog is how long a new download would wait for the rate limit.
	Backlog() time.Duration
}

// FromBucket returns the snapshots in a bucket. It calls open for each operation and never closes the result.
// It calls reopen when a manifest cannot be read, so that the next attempt picks up new credentials.
func FromBucket(open func(context.Context) (*backup.Bucket, error), reopen func(), clusterID string) Snapshots {
	return &bucketSnapshots{open: open, reopen: reopen, catalog: backup.Catalog{Cluster: clusterID}}
}

type bucketSnapshots struct {
	open       func(context.Context) (*backup.Bucket, error)
	reopen     func()
	pace       atomic.Pointer[backup.Pace] // of the bucket that Newest last used
	readFailed atomic.Bool
	catalog    backup.Catalog
	newest     *backup.Manifest
}

func (s *bucketSnapshots) Open(ctx context.Context, snapshot, holder string) (*backup.Manifest, func(), error) {
	b, err := s.open(ctx)
	if err != nil {
		return nil, nil, err
	}
	m, err := backup.Open(ctx, b, snapshot)
	if err != nil {
		s.reopen()
		return nil, nil, err
	}
	release, err := backup.Pin(ctx, b, m, holder)
	return m, release, err
}

func (s *bucketSnapshots) Newest(ctx context.Context) (*backup.Manifest, error) {
	b, err := s.open(ctx)
	if err != nil {
		return nil, err
	}
	s.pace.Store(b.Down)
	if s.readFailed.Swap(false) { // the snapshot may have been removed
		s.catalog, s.newest = backup.Catalog{Cluster: s.catalog.Cluster}, nil
	}
	if err := s.catalog.Refresh(ctx, b); err != nil {
		return nil, err
	}
	base := s.catalog.Sources().Base
	if base == nil {
		return nil, nil
	}
	if s.newest == nil || s.newest.Snapshot != base.Snapshot {
		if s.newest, err = backup.Open(ctx, b, base.Snapshot); err != nil {
			s.catalog.Forget(base.Snapshot)
			return nil, err
		}
	}
	if b.Key != nil && !b.Signed(s.newest) {
		return nil, nil // its cut, on which the purge check relies, is not authenticated
	}
	return s.newest, nil
}

func (s *bucketSnapshots) Read(ctx context.Context, m *backup.Manifest, want func(int) bool, sink backup.Sink) error {
	b, err := s.open(ctx)
	if err != nil {
		return err
	}
	_, err = backup.Restore(ctx, b, m, want, false, sink)
	if err != nil {
		s.readFailed.Store(true)
	}
	return err
}

func (s *bucketSnapshots) Backlog() time.Duration { return s.pace.Load().Behind() }
