package load

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replica"
	"kai/node/record"
)

const (
	// minPreloadBytes is the smallest partition that is worth a few requests to the bucket.
	minPreloadBytes = 64 << 10
	// readBytes is the most that reading a partition holds in memory: two downloads and the records decoded from them.
	readBytes = 10 << 20
	// stallTimeout is how long the bucket may send nothing before the partition is left to the peers.
	stallTimeout = 30 * time.Second
	// maxBacklog is the longest wait for KAI_BACKUP_DOWNLOAD_RATE that a partition accepts.
	maxBacklog = 5 * time.Second
)

var (
	errCoolingDown = errors.New("the bucket failed recently")
	errStalled     = errors.New("the download stalled")
)

// PreloadOptions configures NewPreloader.
type PreloadOptions struct {
	Snapshots Snapshots
	Logger    *slog.Logger
	// ClockMargin bounds the difference between node clocks. The default is replica.MaxLead.
	ClockMargin time.Duration
	// Cooldown is how long the bucket is not used after a failure. The default is one minute.
	Cooldown time.Duration
	// MemoryBytes bounds concurrent downloads. Partitions that do not fit are left to the peers. The default is 64 MiB.
	MemoryBytes int64
	// SkipFor is how long a listing may show that a partition is not worth loading. Loading needs a new listing.
	SkipFor time.Duration
}

// Preloader seeds incoming partitions from the newest complete snapshot. A failure only costs time, because peers
// supply whatever is missing. It is safe for concurrent use.
type Preloader struct {
	o                    PreloadOptions
	memory               *semaphore.Weighted
	failedAt             atomic.Pointer[time.Time]
	logUsed, logOutdated sync.Once

	listing  *semaphore.Weighted // held while the bucket is listed; guards the fields below
	newest   *backup.Manifest
	listedAt time.Time // when the listing that found newest started
}

// NewPreloader returns a Preloader.
func NewPreloader(o PreloadOptions) *Preloader {
	o.ClockMargin = cmp.Or(o.ClockMargin, replica.MaxLead)
	o.Cooldown = cmp.Or(o.Cooldown, time.Minute)
	o.MemoryBytes = max(cmp.Or(o.MemoryBytes, 64<<20), readBytes)
	return &Preloader{o: o, memory: semaphore.NewWeighted(o.MemoryBytes), listing: semaphore.NewWeighted(1)}
}

// Preload is a placement.SnapshotReader.
func (l *Preloader) Preload(
	ctx context.Context, p ring.Partition, purged record.Ballot, take func(cut time.Time, key, enc []byte) error,
) error {
	m, err := l.findNewest(ctx, p)
	if err != nil || !worthLoading(m, p) {
		return err
	}
	// A tombstone is purged only once a complete snapshot includes it. If that snapshot was lost, this older one may
	// still hold the deleted record.
	if purged.Stamp.Time().Add(l.o.ClockMargin).After(m.Cut) {
		l.logOutdated.Do(func() {
			l.o.Logger.Warn("copying partitions from peers only: tombstones were purged after the newest readable "+
				"snapshot; check kai backup list, and that all nodes have the same KAI_BACKUP_URL",
				"snapshot", m.Snapshot, "cut", m.Cut)
		})
		return nil
	}
	held := min(2*m.Entries[p].Bytes, readBytes)
	if !l.memory.TryAcquire(held) { // waiting could put an urgent move behind throttled ones
		return nil
	}
	defer l.memory.Release(held)
	l.logUsed.Do(func() {
		l.o.Logger.Info("preloading partitions from a snapshot",
			"snapshot", m.Snapshot, "age", time.Since(m.Cut).Round(time.Second).String())
	})
	download, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := time.AfterFunc(stallTimeout, func() { cancel(errStalled) })
	defer stalled.Stop()
	var takeErr error
	want := func(partition int) bool { return partition == int(p) }
	err = l.o.Snapshots.Read(download, m, want, func(_ context.Context, _ int, items []backup.Item) error {
		stalled.Stop()
		defer stalled.Reset(stallTimeout)
		for _, item := range items {
			if takeErr = take(m.Cut, item.Key, item.Value); takeErr != nil {
				return takeErr
			}
		}
		return nil
	})
	if err != nil && takeErr == nil {
		l.noteFailure(ctx, cmp.Or(context.Cause(download), err))
	}
	return err
}

func worthLoading(m *backup.Manifest, p ring.Partition) bool {
	return m != nil && int(p) < len(m.Entries) && m.Entries[p].Bytes >= minPreloadBytes
}

// findNewest returns a snapshot that was the newest at some time after the call began, so waiting callers can share
// one listing. It returns nil if there is nothing to load for p or the download rate is exhausted.
func (l *Preloader) findNewest(ctx context.Context, p ring.Partition) (*backup.Manifest, error) {
	called := time.Now()
	if err := l.listing.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer l.listing.Release(1)
	switch failed := l.failedAt.Load(); {
	case failed != nil && time.Since(*failed) < l.o.Cooldown:
		return nil, errCoolingDown
	case l.o.Snapshots.Backlog() > maxBacklog:
		return nil, nil
	case l.listedAt.After(called):
		return l.newest, nil
	case time.Since(l.listedAt) < l.o.SkipFor && !worthLoading(l.newest, p):
		return nil, nil
	}
	started := time.Now()
	bounded, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	m, err := l.o.Snapshots.Newest(bounded)
	if err != nil {
		l.noteFailure(ctx, err)
		return nil, err
	}
	l.newest, l.listedAt = m, started
	return m, nil
}

// noteFailure starts the cooldown, unless the caller or the download rate limit caused the error.
func (l *Preloader) noteFailure(ctx context.Context, err error) {
	if ctx.Err() != nil || l.o.Snapshots.Backlog() > 0 {
		return
	}
	now := time.Now()
	l.failedAt.Store(&now)
	l.o.Logger.Warn("copying partitions from peers only: cannot read the bucket", "error", err)
}
