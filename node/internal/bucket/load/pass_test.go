package load

import (
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replica"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/storage/store"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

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

func TestLoadIntoAnyNumberOfPartitions(t *testing.T) {
	const count = 12_000
	source := newNode(t, newBucket(t), 2)
	source.fill(t, count, 104)
	source.fill(t, 2, 200_000)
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
			files      bool
		}{{2, true}, {1, true}, {256, true}, {2, false}, {16, false}} {
			t.Run(fmt.Sprintf("%s/%d partitions/files=%t", snapshot, c.partitions, c.files), func(t *testing.T) {
				n := newNode(t, source.bucket, c.partitions)
				n.Founding.Snapshot = snapshot
				n.noFiles.Store(!c.files)
				check(t, Load(t.Context(), n.Options))
				if got := n.contents(t); !maps.Equal(got, want) {
					t.Errorf("the %d records differ from the source's %d", len(got), len(want))
				}
				if inFiles := n.store.Stats().BaseBytes; c.files != (inFiles > count*100) {
					t.Errorf("%d bytes are in base files", inFiles)
				}
			})
		}
	}
}

// failingSnapshots passes on everything, and then fails the first read of one partition.
type failingSnapshots struct {
	Snapshots
	partition int
	failed    atomic.Bool
}

func (s *failingSnapshots) Read(ctx context.Context, m *backup.Manifest, want func(int) bool, sink backup.Sink) error {
	err := s.Snapshots.Read(ctx, m, want, sink)
	if err == nil && want(s.partition) && !s.failed.Swap(true) {
		return store.ErrFull
	}
	return err
}

func TestFailedLoadIsReportedAndContinued(t *testing.T) {
	source := newNode(t, newBucket(t), 512)
	source.fill(t, 3000, 104)
	source.snapshot(t, testCluster, "s")
	n := newNode(t, source.bucket, 512)
	n.noFiles.Store(true)
	n.Snapshots, n.Retry = &failingSnapshots{Snapshots: n.Snapshots, partition: 511}, time.Millisecond
	var sinks, reports atomic.Int64
	n.Fill = func(ctx context.Context, p ring.Partition, bytes int) basefile.Sink {
		sinks.Add(1)
		return n.replica.Fill(ctx, p, bytes)
	}
	n.Progress = func(state string) {
		if strings.HasSuffix(state, "disk full; free space or use a larger disk") {
			reports.Add(1)
		}
	}
	check(t, Load(t.Context(), n.Options))
	if !maps.Equal(n.contents(t), source.contents(t)) || reports.Load() != 1 {
		t.Errorf("%d records were loaded, and %d failures reported", len(n.contents(t)), reports.Load())
	}
	if repeated := sinks.Load() - 512; repeated > batchesAtOnce*batchPartitions {
		t.Errorf("%d partitions were loaded twice", repeated)
	}
}

func TestBatchesBoundBuffersAndRepeatedReads(t *testing.T) {
	m := &backup.Manifest{Entries: slices.Repeat([]backup.Entry{{Bytes: 1 << 30}}, 4)}
	for partitions, want := range map[int]int{1: 1, 4: 1, 32: 8, 256: batchSiblings} {
		var q queue
		q.reset(slices.Repeat([]bool{true}, partitions))
		for range partitions / want {
			if batch := q.next(m, batchBytes); len(batch) != want {
				t.Errorf("%d partitions: a batch has %d, want %d", partitions, len(batch), want)
			}
		}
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
	if n := counted.reads.Load(); n > 256/batchPartitions || !maps.Equal(target.contents(t), source.contents(t)) {
		t.Errorf("%d reads loaded %d records", n, len(target.contents(t)))
	}
}

// heldReplica holds each batch at its first partition until release is closed.
type heldReplica struct {
	Deferrer
	batches atomic.Int64
	release chan struct{}
}

func (*heldReplica) Defer(replica.Origin, []ring.Partition) error { return nil }

func (*heldReplica) Unloaded(ring.Partition) bool { return true }

func (r *heldReplica) Fill(context.Context, ring.Partition, int) basefile.Sink {
	r.batches.Add(1)
	<-r.release
	runtime.Goexit()
	return nil
}

func TestLoadYieldsToLookupsThatSucceed(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	n := newLazyNode(t, 10)
	m := &backup.Manifest{Entries: slices.Repeat([]backup.Entry{{Bytes: batchBytes}}, n.Founding.Partitions)}
	for lookup, want := range map[string]int64{"succeeds": 1, "fails": batchesAtOnce, "is not made": batchesAtOnce} {
		synctest.Test(t, func(t *testing.T) {
			r, a := &heldReplica{release: make(chan struct{})}, newAttempt(n.Options)
			b := NewBackground(r)
			check(t, b.start(a.Options, deferral{}))
			b.enableLookups(m, a)
			time.Sleep(throttleFor)
			ctx, cancel := context.WithCancel(t.Context())
			switch lookup {
			case "succeeds":
				cached := func() ([]backup.Item, int64, error) { return nil, 0, nil }
				_, err := b.leaves.Load().records.get(ctx, lookupID{}, cached)
				check(t, err)
				b.Fetch(ctx, 0, 0, nil)
			case "fails":
				b.endLookups()
				b.Fetch(ctx, 0, 0, nil)
			}
			l := &loader{
				attempt: a, manifest: m, queue: &b.queue, throttled: b.throttled, lookups: &b.lookups,
				unloaded: r.Unloaded, sink: r.Fill,
			}
			ended := make(chan error)
			go func() { ended <- l.pass(ctx) }()
			synctest.Wait()
			if r.batches.Load() != want {
				t.Errorf("if a lookup %s, %d batches are under way, want %d", lookup, r.batches.Load(), want)
			}
			cancel()
			close(r.release)
			if err := <-ended; err == nil {
				t.Error("the cancelled pass has succeeded")
			}
		})
	}
}

func TestSmallBuffersHalveTheBatches(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(16))
	defer func(cores int) { machineCores = cores }(machineCores)
	machineCores = 16
	for bytes, want := range map[int64]int64{maxInFlightBytes: batchesAtOnce, maxInFlightBytes / 4: 2} {
		for _, throttles := range []bool{false, true} {
			l := &loader{attempt: &attempt{Options: Options{BufferBytes: bytes}}}
			l.throttled = func() bool { return throttles }
			if got := batchesAtOnce / l.weight(); got != want {
				t.Errorf("with %d bytes, %d batches run at once, want %d", bytes, got, want)
			}
		}
	}
}

func TestAddedProcessorsDoNotWidenAYieldingLoad(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(16))
	defer func(cores int) { machineCores = cores }(machineCores)
	machineCores = 2
	l := &loader{attempt: &attempt{Options: Options{BufferBytes: maxInFlightBytes}}}
	l.throttled = func() bool { return true }
	if got := batchesAtOnce / l.weight(); got != 1 {
		t.Errorf("%d batches run at once on two cores, want 1", got)
	}
}

func TestLoadRestsOnlyForManyLookups(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	const batch = 200 * time.Millisecond
	for lookups, want := range map[int64]time.Duration{manyLookups - 1: 0, manyLookups: batch} {
		synctest.Test(t, func(t *testing.T) {
			l := &loader{throttled: func() bool { return true }, lookups: new(atomic.Int64)}
			l.attempt = &attempt{Options: Options{BufferBytes: maxInFlightBytes}}
			l.lookups.Store(lookups)
			ended := time.Now()
			if l.rest(t.Context(), ended.Add(-batch)); time.Since(ended) != want {
				t.Errorf("beside %d lookups, the load has rested for %v, want %v", lookups, time.Since(ended), want)
			}
		})
	}
}

// The tables of neighboring partitions are read once and together. Then each key takes one request for one frame.
func TestCostOfAColdGet(t *testing.T) {
	n := newLazyNode(t, 20_000)
	check(t, Load(t.Context(), n.Options))
	const gets = 100
	_, _, before := n.objects.Usage()
	n.requests.Store(0)
	for i := range gets {
		if key := fmt.Sprint("key96-", i); n.read(key) != n.want[key] {
			t.Fatalf("%s is wrong", key)
		}
	}
	_, _, after := n.objects.Usage()
	requests := n.requests.Load() / 2 // replies are counted too
	if requests > gets+1+int64(n.Founding.Partitions/indexGroup) || after-before > gets*128<<10 {
		t.Errorf("%d gets took %d requests and %d bytes", gets, requests, after-before)
	}
}
