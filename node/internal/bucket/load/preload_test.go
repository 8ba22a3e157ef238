package load

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"gocloud.dev/blob"

	"kai/backup"
	"kai/node/internal/replication/replica"
	"kai/node/record"
)

func nodeWithSnapshot(t *testing.T) *testNode {
	n := newNode(t, newBucket(t), 1)
	n.fill(t, 200, 1<<10)
	n.snapshot(t, testCluster, "s")
	return n
}

func (n *testNode) preloader() *Preloader {
	return NewPreloader(PreloadOptions{Snapshots: n.Snapshots, Logger: discard})
}

func countPreloaded(t *testing.T, l *Preloader, purgedUntil time.Time) (count int, err error) {
	purged := record.Ballot{Epoch: 1, Stamp: record.NewStamp(record.Ticks(purgedUntil), 1)}
	err = l.Preload(t.Context(), 0, purged, func(time.Time, []byte, []byte) error { count++; return nil })
	return count, err
}

func TestPreloadSkipsSnapshotOlderThanPurge(t *testing.T) {
	n := nodeWithSnapshot(t)
	m, err := backup.Open(t.Context(), n.bucket, "s")
	check(t, err)
	horizon := m.Cut.Add(-replica.MaxLead - time.Second) // what this snapshot allows to be purged
	for purged, want := range map[time.Time]int{{}: 200, horizon: 200, m.Cut: 0, horizon.Add(time.Hour): 0} {
		if count, err := countPreloaded(t, n.preloader(), purged); err != nil || count != want {
			t.Errorf("purged until %v, cut %v: %d records, %v", purged, m.Cut, count, err)
		}
	}
}

func TestPreloadReportsTheCut(t *testing.T) {
	n := nodeWithSnapshot(t)
	m, err := backup.Open(t.Context(), n.bucket, "s")
	check(t, err)
	var got time.Time
	check(t, n.preloader().Preload(t.Context(), 0, record.Ballot{}, func(cut time.Time, _, _ []byte) error {
		got = cut
		return nil
	}))
	if !got.Equal(m.Cut) {
		t.Errorf("cut %v, want %v", got, m.Cut)
	}
}

// A low download rate sends partitions to the peers, and is not a bucket failure.
func TestPreloadAtALowRate(t *testing.T) {
	n := nodeWithSnapshot(t)
	synctest.Test(t, func(t *testing.T) {
		n.bucket.Down = backup.NewPace(50)
		l := n.preloader()
		for range 10 {
			start := time.Now()
			count, _ := countPreloaded(t, l, time.Time{})
			if took := time.Since(start); took > stallTimeout || l.failedAt.Load() != nil {
				t.Errorf("%d records after %v, failed at %v", count, took, l.failedAt.Load())
			}
		}
	})
}

func TestPreloadForgetsAnEmptiedBucket(t *testing.T) {
	n := nodeWithSnapshot(t)
	l := n.preloader()
	_, err := countPreloaded(t, l, time.Time{})
	check(t, err)
	packs, _, err := n.bucket.ListPage(t.Context(), blob.FirstPageToken, 1000, &blob.ListOptions{Prefix: "packs/"})
	check(t, err)
	for _, o := range packs {
		check(t, n.bucket.Delete(t.Context(), o.Key))
	}
	if _, err := countPreloaded(t, l, time.Time{}); err == nil {
		t.Fatal("read a snapshot whose packs no longer exist")
	}
	n.bucket.Bucket = newBucket(t).Bucket
	if _, err := countPreloaded(t, l, time.Time{}); !errors.Is(err, errCoolingDown) {
		t.Errorf("directly after the failure: %v", err)
	}
	l.failedAt.Store(nil)
	if count, err := countPreloaded(t, l, time.Time{}); count != 0 || err != nil {
		t.Errorf("after the cooldown: %d records, %v", count, err)
	}
}

func TestPreloadWithAKeyNeedsASignedSnapshot(t *testing.T) {
	n := nodeWithSnapshot(t)
	var err error
	n.bucket.Key, err = backup.NewKey(make([]byte, 32))
	check(t, err)
	n.bucket.AllowUnauthenticated = true
	if count, err := countPreloaded(t, n.preloader(), time.Time{}); count != 0 || err != nil {
		t.Errorf("unsigned: %d records, %v", count, err)
	}
	n.snapshot(t, testCluster, "signed")
	if count, err := countPreloaded(t, n.preloader(), time.Time{}); count != 200 || err != nil {
		t.Errorf("signed: %d records, %v", count, err)
	}
}

// countedListings is a bucket without snapshots.
type countedListings struct {
	Snapshots
	listings int
}

func (*countedListings) Backlog() time.Duration { return 0 }

func (c *countedListings) Newest(context.Context) (*backup.Manifest, error) {
	c.listings++
	return nil, nil
}

func TestNothingToPreloadIsNotListedForEachPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket := &countedListings{}
		l := NewPreloader(PreloadOptions{Snapshots: bucket, Logger: discard, SkipFor: time.Second})
		for range 150 {
			_, err := countPreloaded(t, l, time.Time{})
			check(t, err)
			time.Sleep(10 * time.Millisecond)
		}
		if bucket.listings != 2 {
			t.Errorf("%d listings", bucket.listings)
		}
	})
}

func TestPreloadLeavesToPeersWhatExceedsItsMemory(t *testing.T) {
	l := nodeWithSnapshot(t).preloader()
	check(t, l.memory.Acquire(t.Context(), l.o.MemoryBytes))
	if count, err := countPreloaded(t, l, time.Time{}); count != 0 || err != nil {
		t.Errorf("without memory: %d records, %v", count, err)
	}
	l.memory.Release(l.o.MemoryBytes)
	if count, err := countPreloaded(t, l, time.Time{}); count != 200 || !l.memory.TryAcquire(l.o.MemoryBytes) {
		t.Errorf("with memory: %d records, %v, or it was not released", count, err)
	}
}
