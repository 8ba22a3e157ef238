package bootstrap

import (
	"context"
	"fmt"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/data/cluster"
	"kai/node/message"
	"kai/node/record"
	"kai/node/replica"
	"kai/node/ring"
	"kai/node/store"
)

// countedReplica counts the records that miss the bulk path.
type countedReplica struct {
	Replica
	learned atomic.Int64
}

func (r *countedReplica) Learn(call *message.Call) {
	r.learned.Add(1)
	r.Replica.Learn(call)
}

func (n *testNode) contents(t *testing.T) map[string]string {
	all := map[string]string{}
	n.scan(t, func(_ ring.Partition, key, enc []byte) { all[string(key)] = string(enc) })
	return all
}

// committed hears of one write to the store.
type committed chan error

func (c committed) Committed(err error) { c <- err }

// change overwrites, deletes and purges every step-th key of fill, and applies the same to want.
func (n *testNode) change(t *testing.T, want map[string]string, count, step int) {
	stamp := record.NewStamp(record.Ticks(time.Unix(1760001000+int64(step), 0)), 1)
	for i := 0; i < count; i += step {
		key := fmt.Appendf(nil, "key104-%d", i)
		hash, enc := ring.Hash(key), encode(key, fmt.Append(nil, "step ", step), stamp)
		p := ring.PartitionOf(hash, n.Founding.Partitions)
		delete(want, string(key))
		switch (i/step + step) % 3 {
		case 0:
			done := make(committed, 1)
			n.store.Purge(p, hash, key, done)
			check(t, <-done)
			continue
		case 1:
			ballot := record.Ballot{Epoch: 1, Stamp: stamp}
			enc = record.Append(nil, key, &record.Record{Kind: record.Tombstone, Version: stamp, Ballot: ballot})
		default:
			want[string(key)] = string(enc)
		}
		status := make(chan message.Status, 1)
		n.replica.Learn(&message.Call{
			Request: message.Request{
				Kind: message.Accept, Partition: p, Epoch: 1, Hash: hash, Key: key, Record: enc,
			},
			Completion: cluster.Completion(func(call *message.Call) { status <- call.Reply.Status }),
		})
		if s := <-status; s != message.OK {
			t.Fatal(s)
		}
	}
	n.replica = replica.New(n.replicaOptions) // the old one's sums have missed the purges
}

func TestLargePartitionsTakeTheBulkPath(t *testing.T) {
	const count = 12_000
	source := newNode(t, newBucket(t), 2)
	size := source.fill(t, count, 104) + source.fill(t, 2, 200_000)
	want := source.contents(t)
	states := map[string]map[string]string{"whole": maps.Clone(want)}
	source.snapshot(t, testCluster, "whole")
	source.change(t, want, count, 20)
	source.snapshot(t, testCluster, "between")
	source.change(t, want, count, 50)
	source.snapshot(t, testCluster, "layered")
	states["layered"] = want
	source.stop()
	m, err := backup.Open(t.Context(), source.bucket, "layered")
	if check(t, err); m.Entries[0].Layers != 3 {
		t.Fatalf("the snapshot has %d layers", m.Entries[0].Layers)
	}

	for snapshot, want := range states {
		for _, c := range []struct {
			partitions int
			memory     int64
			writes     int64 // of each byte to a scratch file
		}{{2, 64 << 20, 0}, {2, 1 << 20, 1}, {1, 256 << 10, 6}, {16, 256 << 10, 5}} {
			t.Run(fmt.Sprintf("%s/%d partitions in %d KiB", snapshot, c.partitions, c.memory>>10), func(t *testing.T) {
				n := newNode(t, source.bucket, c.partitions)
				replica := &countedReplica{Replica: n.replica}
				n.Replica, n.Founding.Snapshot = replica, snapshot
				a := newAttempt(n.Options)
				a.sortBytes = c.memory
				check(t, a.run(t.Context()))
				if learned := replica.learned.Load(); learned != 0 || a.records.Load() != int64(len(want)) {
					t.Errorf("%d records instead of %d, %d through the replica", a.records.Load(), len(want), learned)
				}
				if spilled := a.spilled.Load(); spilled > c.writes*size*5/4 || c.writes > 0 && spilled < size {
					t.Errorf("%d bytes were spilled for %d", spilled, size)
				}
				if got := n.contents(t); !maps.Equal(got, want) {
					t.Errorf("the %d records differ from the source's %d", len(got), len(want))
				}
			})
		}
	}
}

// failingSnapshots passes on everything, and then reports an error.
type failingSnapshots struct{ Snapshots }

func (s failingSnapshots) Read(ctx context.Context, m *backup.Manifest, want func(int) bool, sink backup.Sink) error {
	if err := s.Snapshots.Read(ctx, m, want, sink); err != nil {
		return err
	}
	return context.DeadlineExceeded
}

func TestBulkLoadStartsOverAfterAFailedDownload(t *testing.T) {
	source := newNode(t, newBucket(t), 1)
	source.fill(t, 3000, 104)
	source.snapshot(t, testCluster, "s")
	n := newNode(t, source.bucket, 1)
	replica := &countedReplica{Replica: n.replica}
	n.Replica = replica
	for try, snapshots := range []Snapshots{failingSnapshots{n.Snapshots}, n.Snapshots} {
		n.Snapshots = snapshots
		a := newAttempt(n.Options)
		a.sortBytes = 256 << 10
		err := a.run(t.Context())
		if got := len(n.contents(t)); (err == nil) != (try == 1) || got != try*3000 || replica.learned.Load() != 0 {
			t.Fatalf("attempt %d: %d records, %d through the replica, %v", try, got, replica.learned.Load(), err)
		}
	}
}

// One record is too large for a table without blob files, and one is from a clock that was ahead.
func TestOnlyIneligibleRecordsLeaveTheBulkPath(t *testing.T) {
	source := newNode(t, newBucket(t), 1)
	source.fill(t, 3000, 104)
	source.fill(t, 1, 600_000)
	key, ahead := []byte("ahead"), record.NewStamp(record.Ticks(time.Now().Add(time.Hour)), 1)
	a := newAttempt(source.Options)
	check(t, a.learn(t.Context(), key, encode(key, []byte("value"), ahead)))
	check(t, a.wait())
	source.snapshot(t, testCluster, "s")

	n := newNode(t, source.bucket, 1)
	replica := &countedReplica{Replica: n.replica}
	n.Replica = replica
	a = newAttempt(n.Options)
	check(t, a.run(t.Context()))
	if learned := replica.learned.Load(); learned != 2 || a.records.Load() != 3002 {
		t.Errorf("%d records, %d through the replica", a.records.Load(), learned)
	}
	if !maps.Equal(n.contents(t), source.contents(t)) {
		t.Error("the records differ from the source's")
	}
}

// fullDisk fails the first read of a snapshot as a scratch file does that has filled the disk.
type fullDisk struct {
	Snapshots
	failed *atomic.Bool
}

func (s fullDisk) Read(ctx context.Context, m *backup.Manifest, want func(int) bool, sink backup.Sink) error {
	if !s.failed.Swap(true) {
		return store.ErrFull
	}
	return s.Snapshots.Read(ctx, m, want, sink)
}

// Sorting needs space for superseded records too, which the ordinary write path does not.
func TestALoadThatFillsTheDiskIsRepeatedWithoutSorting(t *testing.T) {
	source := newNode(t, newBucket(t), 1)
	source.fill(t, 300, 104)
	source.snapshot(t, testCluster, "s")
	n := newNode(t, source.bucket, 1)
	replica := &countedReplica{Replica: n.replica}
	n.Replica, n.Snapshots, n.Retry = replica, fullDisk{n.Snapshots, new(atomic.Bool)}, time.Millisecond
	if err := Load(t.Context(), n.Options); err != nil || len(n.contents(t)) != 300 || replica.learned.Load() < 300 {
		t.Errorf("%d records, %d through the replica, %v", len(n.contents(t)), replica.learned.Load(), err)
	}
}

// countedReads counts calls of Read, each of which takes two requests in sequence.
type countedReads struct {
	Snapshots
	reads atomic.Int64
}

func (s *countedReads) Read(ctx context.Context, m *backup.Manifest, want func(int) bool, sink backup.Sink) error {
	s.reads.Add(1)
	return s.Snapshots.Read(ctx, m, want, sink)
}

func TestSmallPartitionsAreLoadedTogether(t *testing.T) {
	b := newBucket(t)
	source, target := newNode(t, b, 256), newNode(t, b, 256)
	source.fill(t, 2000, 104)
	source.snapshot(t, testCluster, "s")
	counted := &countedReads{Snapshots: target.Snapshots}
	target.Snapshots = counted
	check(t, Load(t.Context(), target.Options))
	if n := counted.reads.Load(); n > 256/maxGrouped+1 || !maps.Equal(target.contents(t), source.contents(t)) {
		t.Errorf("%d reads loaded %d records", n, len(target.contents(t)))
	}
}
