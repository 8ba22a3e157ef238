package continuous

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/source"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/test/mutant"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// stoppedNode is a replica of both partitions that accepts nothing but what a test stores.
type stoppedNode struct {
	quorum.Replica // only the methods below are called

	log    *Log
	states map[string][]byte
}

func (*stoppedNode) Healthy() bool             { return true }
func (*stoppedNode) Flush()                    {}
func (n *stoppedNode) Send(call *message.Call) { n.log.Serve(call) }

func valueAt(key, value string, at time.Time) []byte {
	stamp := record.NewStamp(record.Ticks(at), 1)
	return record.Append(nil, []byte(key), &record.Record{
		Kind: record.Value, Value: []byte(value), Version: stamp, Ballot: record.Ballot{Epoch: 1, Stamp: stamp},
	})
}

func (n *stoppedNode) accept(key, value string) {
	n.states[key] = valueAt(key, value, time.Now())
	n.log.o.Journal.Record(ring.PartitionOf(ring.Hash([]byte(key)), 2), []byte(key), record.PeekBallot(n.states[key]))
}

// oneRecord is a backup.Source with a record in each partition.
type oneRecord struct{ backup.NoChangeIndex }

func (oneRecord) Sums(context.Context, int) ([]uint64, error) { return []uint64{1}, nil }

func (oneRecord) Records(_ context.Context, _ int, _ []int, yield func(backup.Record) error, _ func() error) error {
	return yield(backup.Record{Key: []byte("base"), Value: valueAt("base", "1", cut), Sum: 1})
}

// stoppedCluster has the members a, b and c, and a snapshot that was taken just now.
type stoppedCluster struct {
	t      *testing.T
	bucket *backup.Bucket
	nodes  map[ring.NodeID]*stoppedNode
}

func newStoppedCluster(t *testing.T) *stoppedCluster {
	time.Sleep(time.Until(cut))
	c := &stoppedCluster{t, &backup.Bucket{Bucket: memblob.OpenBucket(nil)}, map[ring.NodeID]*stoppedNode{}}
	_, err := backup.New(backup.Options{
		Bucket: c.bucket, Cluster: "c", Node: "a", Partitions: 2, Leaves: 1, Source: oneRecord{},
		Patience: time.Hour, Look: time.Second, Logger: slog.New(slog.DiscardHandler),
	}).Take(t.Context(), "base", func(int) time.Duration { return 0 })
	if err != nil {
		t.Fatal(err)
	}
	members := []ring.NodeID{"b", "c", "a"}
	for _, id := range members {
		n := &stoppedNode{states: map[string][]byte{}}
		n.log = New(Options{
			Self: id, Cluster: "c", Partitions: 2, Quorum: ring.Quorum{N: 3, R: 2, W: 2},
			Timeout: time.Second, Skew: time.Second, Journal: NewJournal(2, 1<<20), Voting: n.Healthy,
			Configuration: func(ring.Partition) ring.Configuration {
				return ring.Configuration{Epoch: 1, Members: members}
			},
			Get: func(dst []byte, _ ring.Partition, _ uint64, key []byte) ([]byte, bool, error) {
				enc, found := n.states[string(key)]
				return append(dst, enc...), found, nil
			},
			Newest: func() time.Time { return cut },
			Nodes:  func() []ring.NodeID { return members },
			Peers:  func(id ring.NodeID) quorum.Replica { return c.nodes[id] },
			Bucket: func(context.Context) (*backup.Bucket, error) { return c.bucket, nil },
		})
		n.log.Begin(true)
		c.nodes[id] = n
	}
	return c
}

// tryClose has b close the log with a and b suspended, and returns the tail that it has recorded, if any.
func (c *stoppedCluster) tryClose(loading bool) (name string, err error) {
	_, err = c.nodes["b"].log.Close(c.t.Context(), Closing{
		Number: 1, Suspended: map[ring.NodeID]bool{"a": true, "b": true}, Base: "base", Loading: loading,
		Own:    func(int) bool { return true },
		Era:    func(ring.Partition) (uint32, error) { return 0, nil },
		Record: func(_ context.Context, recorded string) error { name = recorded; return nil },
	})
	return name, err
}

// close returns the values in the tail.
func (c *stoppedCluster) close() map[string]string {
	ctx, values := c.t.Context(), map[string]string{}
	name, err := c.tryClose(false)
	var logged *source.Tail
	if err == nil {
		logged, err = source.OpenTail(ctx, c.bucket, name)
	}
	if err == nil {
		err = logged.Read(ctx, 1, everyPartition, func(_ context.Context, _ int, all []backup.Item) error {
			for _, it := range all {
				var r record.Record
				record.View(it.Value, &r)
				values[string(it.Key)] = string(r.Value)
			}
			return nil
		})
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return values
}

// closeWithWriteInFlight closes the log while only one suspended member has a proposal. The member that is not
// suspended can still accept it, and so make it acknowledged.
func closeWithWriteInFlight(t *testing.T) (err error) {
	synctest.Test(t, func(t *testing.T) {
		c := newStoppedCluster(t)
		c.nodes["a"].accept("in flight", "1")
		if c.close()["in flight"] != "1" {
			err = errors.New("the tail lacks the write")
		}
	})
	return err
}

func TestClosingRoundReadsOnlySuspendedMembers(t *testing.T) {
	if err := closeWithWriteInFlight(t); err != nil {
		t.Error(err)
	}
}

func TestMutantClosingRoundReadsAnyMember(t *testing.T) {
	story := func() error { return closeWithWriteInFlight(t) }
	mutant.Catch(t, "the tail lacks the write", story, "continuous.Suspended")
}

func TestClosingRoundReadsLargeValuesInPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, want := newStoppedCluster(t), map[string]string{}
		for i, key := range strings.Fields("1 2 3 4 5 6 7 8 9") {
			c.nodes["a"].accept(key, "old")
			c.nodes["b"].accept(key, "old")
			time.Sleep(time.Second)
			want[key] = strings.Repeat(key, i*pageBytes/6)
			c.nodes[[]ring.NodeID{"a", "b"}[i%2]].accept(key, want[key])
		}
		if !maps.Equal(c.close(), want) {
			t.Error("the tail lacks the newest values")
		}
	})
}

// The log may have missed a write just before the snapshot. An earlier state must not replace that write.
func TestTailOmitsRoundsBeforeAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newStoppedCluster(t)
		for key, seconds := range map[string][2]time.Duration{"stale": {-25, -20}, "connected": {-10, 0}} {
			var object backup.LogBuilder
			from, to := cut.Add(seconds[0]*time.Second), cut.Add(seconds[1]*time.Second)
			object.Add(int(ring.PartitionOf(ring.Hash([]byte(key)), 2)), to, []byte(key), valueAt(key, "1", from))
			w := backup.Watermark{From: from, To: to, Partitions: []int{0, 1}}
			h := backup.LogHeader{Partitions: 2, Watermarks: []backup.Watermark{w}}
			if _, err := object.Put(t.Context(), c.bucket, "c", "a", to, h); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		if got := c.close(); !maps.Equal(got, map[string]string{"connected": "1"}) {
			t.Errorf("the tail holds %v", got)
		}
	})
}

func (c *stoppedCluster) remove(prefix string) {
	found, _, err := c.bucket.ListPage(c.t.Context(), blob.FirstPageToken, 100, &blob.ListOptions{Prefix: prefix})
	for _, o := range found {
		err = errors.Join(err, c.bucket.Delete(c.t.Context(), o.Key))
	}
	if err != nil || len(found) == 0 {
		c.t.Fatalf("cannot remove %s: %v", prefix, err)
	}
}

// logged returns the partition of each record in the log.
func (c *stoppedCluster) logged() (partitions []int) {
	ctx := c.t.Context()
	p, err := Open(ctx, c.bucket, Target{Base: &backup.Manifest{Begin: backup.Begin{Cluster: "c"}}, Cluster: "c"}, nil)
	for i := 0; err == nil && i < len(p.objects); i++ {
		err = p.readAll(ctx, p.objects[i], func(key, _ []byte) error {
			partitions = append(partitions, int(ring.PartitionOf(ring.Hash(key), 2)))
			return nil
		})
	}
	if err != nil {
		c.t.Fatal(err)
	}
	slices.Sort(partitions)
	return partitions
}

// Whatever keeps a tail from being recorded, the last writes reach the log, once, for a recovery to find.
func TestClosingRoundIsUploadedDespiteFailures(t *testing.T) {
	remove := func(prefix string) func(*stoppedCluster) { return func(c *stoppedCluster) { c.remove(prefix) } }
	gap := func(c *stoppedCluster) {
		time.Sleep(time.Second)
		c.nodes["a"].log.o.Journal.Interrupt(0)
	}
	for name, test := range map[string]struct {
		spoil                      func(*stoppedCluster)
		loading, damaged, recorded bool
		logged                     []int
	}{
		"a missing pack":               {spoil: remove("packs/"), damaged: true, logged: []int{0, 1}},
		"a missing pack during a load": {remove("packs/"), true, true, true, []int{0, 1}},
		"a missing manifest":           {spoil: remove("snapshots/"), loading: true, logged: []int{0, 1}},
		"a journal with a gap":         {spoil: gap, logged: []int{1}},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newStoppedCluster(t)
			for p := range ring.Partition(2) {
				key := "k"
				for ring.PartitionOf(ring.Hash([]byte(key)), 2) != p {
					key += "k"
				}
				c.nodes["a"].accept(key, "1")
			}
			test.spoil(c)
			for range 2 {
				tail, err := c.tryClose(test.loading)
				if err == nil || errors.Is(err, backup.ErrDamaged) != test.damaged || tail != "" != test.recorded {
					t.Errorf("%s: recorded %q: %v", name, tail, err)
				}
			}
			if got := c.logged(); !slices.Equal(got, test.logged) {
				t.Errorf("%s: the log has records of partitions %v, want %v", name, got, test.logged)
			}
		})
	}
}

// stuckCoordinator stands for one whose reads have lost their quorum to the suspension.
type stuckCoordinator struct{}

func (stuckCoordinator) ChosenState([]byte) ([]byte, bool) { return nil, false }
func (stuckCoordinator) Renew([]byte) bool                 { return false }

func (stuckCoordinator) ChosenStates(_ ring.Partition, keys [][]byte, buffer []byte) ([][]byte, []byte) {
	time.Sleep(2 * time.Second)
	return make([][]byte, len(keys)), buffer
}

func TestClosingDoesNotWaitForAnOrdinaryRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newStoppedCluster(t)
		c.nodes["a"].accept("k", "1")
		l := c.nodes["b"].log
		l.o.Interval, l.o.Coordinator, l.o.Enabled = time.Second, stuckCoordinator{}, func() bool { return true }
		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() { _ = l.Run(t.Context()) }) // it returns nil
		time.Sleep(l.o.Interval + time.Millisecond)
		began := time.Now()
		if got := c.close(); got["k"] != "1" || time.Since(began) > 0 {
			t.Errorf("the tail holds %v after %s", got, time.Since(began))
		}
	})
}
