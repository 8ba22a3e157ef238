package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	testPartitions = 16
	testValues     = 40
)

var testFounding = ring.Founding{ClusterID: "0123456789abcdef", Generation: 1, Name: "kai", Partitions: testPartitions}

// testReplica holds testValues values, some tombstones and an internal record.
type testReplica struct{ stuck atomic.Bool } // partition 3 has no quorum

func (r *testReplica) Gather(ctx context.Context, p ring.Partition, _ ring.Quorum) ([]uint64, error) {
	return r.Sums(ctx, p)
}

func (r *testReplica) Sums(ctx context.Context, p ring.Partition) ([]uint64, error) {
	if p == 3 && r.stuck.Load() {
		return nil, errors.New("no quorum")
	}
	sums := make([]uint64, Leaves)
	return sums, r.Own(ctx, p, nil, asRecords(func(r backup.Record) error { sums[r.Leaf] += r.Sum; return nil }), nil)
}

func (r *testReplica) Records(ctx context.Context, p ring.Partition, leaves []int,
	yield func(uint64, []byte, []byte) error, pause func() error) error {
	return r.Own(ctx, p, leaves, yield, pause)
}

func (r *testReplica) Own(_ context.Context, p ring.Partition, leaves []int,
	yield func(uint64, []byte, []byte) error, _ func() error) error {
	for i := int(p); i < testValues+10; i += testPartitions {
		key := fmt.Append(nil, "key", i)
		state := record.Record{Kind: record.Value, Ballot: record.Ballot{Epoch: 1, Stamp: 1}}
		if i == testValues {
			key = make([]byte, record.MaxInternalKey)
		} else if i > testValues {
			state.Kind = record.Tombstone
		}
		if hash := ring.Hash(key); leaves == nil || slices.Contains(leaves, message.Leaf(hash)) {
			if err := yield(hash, key, record.Append(nil, key, &state)); err != nil {
				return err
			}
		}
	}
	return nil
}

// rig is a cluster of archivers around one bucket, in virtual time. Every node holds every partition.
type rig struct {
	*testing.T
	bucket   *backup.Bucket
	replica  testReplica
	interval time.Duration
	ended    atomic.Bool
	paced    atomic.Int64

	mu      sync.Mutex
	members []ring.NodeInfo
	log     bytes.Buffer
}

func keyOptions(b byte) BucketOptions {
	return BucketOptions{URL: "file:///bucket", Key: bytes.Repeat([]byte{b}, backup.KeySize)}
}

func simulate(t *testing.T, nodes int, test func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{T: t, bucket: &backup.Bucket{Bucket: memblob.OpenBucket(nil)}}
		r.bucket = r.withKey(1)
		for i := range nodes {
			node := ring.Node{ID: ring.NodeID(fmt.Sprint("node", i))}
			r.members = append(r.members,
				ring.NodeInfo{Node: node, PeerAddr: "peer", Alive: true, Backup: Tag(keyOptions(1))})
		}
		time.Sleep(time.Second) // off the boundary of a slot
		test(r)
	})
}

func (r *rig) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) withKey(b byte) *backup.Bucket {
	key, err := backup.NewKey(keyOptions(b).Key)
	r.check(err)
	return &backup.Bucket{Bucket: r.bucket.Bucket, Key: key}
}

func (r *rig) SetRates(int64, int64)          {}
func (r *rig) Spend(_ context.Context, n int) { r.paced.Add(int64(n)) }

func (r *rig) Write(line []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.log.Write(line)
}

func (r *rig) logged(text string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return bytes.Count(r.log.Bytes(), []byte(text))
}

func (r *rig) view() []ring.NodeInfo {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.members)
}

func (r *rig) gossip(i int, alive bool, tag string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.members[i].Alive, r.members[i].Backup = alive, tag
}

func (r *rig) node(i int, b *backup.Bucket) *Archiver {
	var c ring.Configuration
	for _, m := range r.view() {
		c.Members = append(c.Members, m.ID)
	}
	own := generation.Own{
		Bucket: func(context.Context) (*backup.Bucket, error) { return b, nil }, Founding: testFounding,
		Memory: new(generation.Memory),
	}
	return New(Options{
		Self: c.Members[i], Founding: testFounding, URL: "file:///bucket", Tag: b.Key.ID(),
		Generation: own, Bucket: own.Open,
		Interval: r.interval, Keep: 24, Source: Source{Replica: &r.replica}, Members: r.view, Pacer: r,
		Merger:        func() Merger { return &r.replica },
		Configuration: func(ring.Partition) ring.Configuration { return c },
		Horizon:       NewHorizon(HorizonOptions{PurgeAfter: time.Second}),
		NeverFlushed:  func(ring.Partition) bool { return true },
		DataBytes:     func() int64 { return 0 },
		End:           func(context.Context) error { r.ended.Store(true); return nil },
		Quiet:         r.ended.Load, Ended: r.ended.Load, Logger: slog.New(slog.NewTextHandler(r, nil)),
	})
}

func (r *rig) run(a *Archiver) *Archiver {
	var running sync.WaitGroup
	running.Go(func() { _ = a.Run(r.Context()) })
	r.Cleanup(running.Wait)
	synctest.Wait()
	return a
}

func (r *rig) start(i int) *Archiver { return r.run(r.node(i, r.bucket)) }

func (r *rig) polls(n int) {
	synctest.Sleep(time.Duration(n) * directoryPoll)
}

func (r *rig) announce(begin backup.Begin) {
	begin.Cluster, begin.Partitions, begin.Leaves = testFounding.ClusterID, testPartitions, Leaves
	r.check(backup.Announce(r.Context(), r.bucket, &begin, Patience))
}

func (r *rig) snapshots() []backup.Summary {
	all, err := backup.List(r.Context(), r.bucket)
	r.check(err)
	return all
}

// restorable requires that the newest snapshot is complete and intact, and returns it.
func (r *rig) restorable() *backup.Manifest {
	r.Helper()
	all := r.snapshots()
	if len(all) == 0 || !all[len(all)-1].Complete() {
		r.Fatalf("the newest snapshot is not complete: %+v", all)
	}
	m := all[len(all)-1].Manifest
	faults, err := backup.Verify(r.Context(), r.bucket, m, true, nil)
	if n, exact := m.UserRecords(); err != nil || len(faults) > 0 || n != testValues || !exact {
		r.Fatalf("snapshot %s: %d records, faults %v, error %v", m.Snapshot, n, faults, err)
	}
	return m
}

func (r *rig) objects(prefix string) (keys []string) {
	it := r.bucket.List(&blob.ListOptions{Prefix: prefix})
	for {
		o, err := it.Next(r.Context())
		if errors.Is(err, io.EOF) {
			return keys
		}
		r.check(err)
		keys = append(keys, o.Key)
	}
}

func (r *rig) delete(prefix string) {
	for _, key := range r.objects(prefix) {
		r.check(r.bucket.Delete(r.Context(), key))
	}
}

func (r *rig) corrupt(prefix string) {
	for _, key := range r.objects(prefix) {
		content, err := r.bucket.ReadAll(r.Context(), key)
		r.check(err)
		content[len(content)/2] ^= 1
		r.check(r.bucket.WriteAll(r.Context(), key, content, nil))
	}
}

func immediately(int) time.Duration { return 0 }
