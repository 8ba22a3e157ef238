package load

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/replication/repair"
	"kai/node/internal/replication/replica"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/storage/store"
	"kai/node/internal/test/storagetest"
	"kai/node/record"
)

const testCluster = "cluster"

var discard = slog.New(slog.DiscardHandler)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newBucket(t testing.TB) *backup.Bucket {
	b, err := backup.OpenDir(t.TempDir(), true)
	check(t, err)
	t.Cleanup(func() { _ = b.Close() })
	return &backup.Bucket{Bucket: b}
}

// testNode is a real store and replica, in a cluster that starts from snapshot "s".
type testNode struct {
	Options
	store   *store.Store
	replica *replica.Replica
	bucket  *backup.Bucket
	stop    func()
	noFiles *atomic.Bool // the store takes no base files, as for a small partition

	replicaOptions replica.Options
}

// fileless is a store that receives no base files while on is set.
type fileless struct {
	*store.Store
	on *atomic.Bool
}

func (s fileless) Receive(ctx context.Context, p ring.Partition, bytes int) *basefile.Writer {
	if s.on.Load() {
		return nil
	}
	return s.Store.Receive(ctx, p, bytes)
}

func newNode(t testing.TB, b *backup.Bucket, partitions int, peers ...ring.Node) *testNode {
	t.Helper()
	f := ring.Founding{
		ClusterID: testCluster, Name: "kai", Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: partitions, VNodes: 16,
		Snapshot: "s", Nodes: append([]ring.Node{{ID: "a"}}, peers...),
	}
	noFiles := new(atomic.Bool)
	s, err := storagetest.Open(store.Options{
		Dir: t.TempDir(), Logger: discard, MaxRecordBytes: 2 * maxInFlightBytes, SegmentBytes: 16 << 20,
		Bases: basefile.Policy{MinBytes: 1},
	})
	check(t, err)
	fence, err := replica.OpenFence(s, time.Now)
	check(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = s.Run(ctx) })
	stop := sync.OnceFunc(func() {
		cancel()
		running.Wait()
		_ = s.Close()
	})
	t.Cleanup(stop)
	table, err := placement.New(f, placement.Configurations(f), nil)
	check(t, err)
	options := replica.Options{
		Self: "a", Storage: fileless{s, noFiles}, Journal: s, Fence: fence, Configurations: table,
		Partitions: partitions, PromiseSlots: 1024, Wall: time.Now, Logger: discard,
		Clock: time.Now, Reaches: storagetest.Reaches,
		Refused: func(err error) bool { return errors.Is(err, store.ErrBusy) },
		NoRoom:  func(err error) bool { return errors.Is(err, store.ErrFull) },
	}
	r := replica.New(options)
	n := &testNode{store: s, replica: r, replicaOptions: options, bucket: b, stop: stop, noFiles: noFiles}
	n.Options = Options{
		Self: "a", Founding: f, Table: table, Replica: r, Meta: s, Logger: discard,
		Fill:      r.Fill,
		Snapshots: FromBucket(func(context.Context) (*backup.Bucket, error) { return b, nil }, func() {}, testCluster),
	}
	return n
}

func encode(key, value []byte, stamp record.Stamp) []byte {
	return record.Append(nil, key, &record.Record{
		Kind: record.Value, Value: value, Version: stamp, CAS: stamp, Ballot: record.Ballot{Epoch: 1, Stamp: stamp},
	})
}

// fill stores count records whose values are half random, and returns their encoded size.
func (n *testNode) fill(t testing.TB, count, valueBytes int) int64 {
	t.Helper()
	a, random, value := newAttempt(n.Options), rand.New(rand.NewPCG(1, 1)), make([]byte, valueBytes)
	for i := range count {
		for k := 0; k < len(value)/2; k += 8 {
			binary.LittleEndian.PutUint64(value[k:], random.Uint64())
		}
		key := fmt.Appendf(nil, "key%d-%d", valueBytes, i)
		stamp := record.NewStamp(record.Ticks(time.Unix(1760000000, 0))+uint64(i), 1)
		check(t, a.learn(t.Context(), key, encode(key, value, stamp)))
	}
	check(t, a.wait())
	return a.bytes.Load()
}

func (n *testNode) scan(t testing.TB, visit func(p ring.Partition, key, enc []byte)) {
	t.Helper()
	for p := range ring.Partition(n.Founding.Partitions) {
		check(t, n.store.Scan(p, nil, func(key, enc []byte) error { visit(p, key, enc); return nil }))
	}
}

// snapshot takes a snapshot and returns the uploaded bytes.
func (n *testNode) snapshot(t testing.TB, clusterID, name string) int64 {
	t.Helper()
	repairer := repair.New(repair.Options{
		Self: n.Self, Partitions: n.Founding.Partitions, Configuration: n.Table.Configuration, Local: n.replica,
		Peer: func(ring.NodeID) repair.Replica { return n.replica }, Timeout: time.Minute, Logger: discard,
	})
	done, err := backup.New(backup.Options{
		Bucket: n.bucket, Cluster: clusterID, Node: "a", Partitions: n.Founding.Partitions, Leaves: archive.Leaves,
		Source:   archive.Source{Replica: repairer, Quorum: n.Founding.Quorum},
		Patience: time.Hour, Look: 10 * time.Millisecond, Logger: discard,
	}).Take(t.Context(), name, func(int) time.Duration { return 0 })
	check(t, err)
	return done.Bytes
}
