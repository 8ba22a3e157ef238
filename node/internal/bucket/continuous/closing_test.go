package continuous

import (
	"context"
	"log/slog"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/bucket/tail"
	"kai/node/internal/mutant"
	"kai/node/message"
	"kai/node/quorum"
	"kai/node/record"
	"kai/node/ring"
)

// stoppedNode is a replica of the only partition that accepts nothing but what a test stores.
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
	n.log.o.Journal.Record(0, []byte(key), record.PeekBallot(n.states[key]))
}

type emptySource struct{ backup.Source }

func (emptySource) Sums(context.Context, int) ([]uint64, error) { return []uint64{0}, nil }

func (emptySource) Records(context.Context, int, []int, func(backup.Record) error, func() error) error {
	return nil
}

// stoppedCluster has the members a, b and c, and an empty snapshot that was taken just now.
type stoppedCluster struct {
	t      *testing.T
	bucket *backup.Bucket
	nodes  map[ring.NodeID]*stoppedNode
}

func newStoppedCluster(t *testing.T, without Rule) *stoppedCluster {
	time.Sleep(time.Until(cut))
	c := &stoppedCluster{t, &backup.Bucket{Bucket: memblob.OpenBucket(nil)}, map[ring.NodeID]*stoppedNode{}}
	_, err := backup.New(backup.Options{
		Bucket: c.bucket, Cluster: "c", Node: "a", Partitions: 1, Leaves: 1, Source: emptySource{},
		Patience: time.Hour, Look: time.Second, Logger: slog.New(slog.DiscardHandler),
	}).Take(t.Context(), "base", func(int) time.Duration { return 0 })
	if err != nil {
		t.Fatal(err)
	}
	members := []ring.NodeID{"b", "c", "a"}
	for _, id := range members {
		n := &stoppedNode{states: map[string][]byte{}}
		n.log = New(Options{
			Self: id, Cluster: "c", Partitions: 1, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Without: without,
			Timeout: time.Second, Skew: time.Second, Journal: NewJournal(1, 1<<20), Voting: n.Healthy,
			Configuration: func(ring.Partition) ring.Configuration {
				return ring.Configuration{Epoch: 1, Members: members}
			},
			Get: func(dst []byte, _ ring.Partition, _ uint64, key []byte) ([]byte, bool, error) {
				enc, found := n.states[string(key)]
				return append(dst, enc...), found, nil
			},
			Peers:  func(id ring.NodeID) quorum.Replica { return c.nodes[id] },
			Bucket: func(context.Context) (*backup.Bucket, error) { return c.bucket, nil },
		})
		n.log.Begin(true)
		c.nodes[id] = n
	}
	return c
}

// close has b close the log with a and b suspended, and returns the values in the tail.
func (c *stoppedCluster) close() map[string]string {
	var name string
	ctx, values := c.t.Context(), map[string]string{}
	err := c.nodes["b"].log.Close(ctx, Closing{
		Number: 1, Suspended: map[ring.NodeID]bool{"a": true, "b": true}, Base: "base",
		Own:    func(int) bool { return true },
		Era:    func(ring.Partition) (uint32, error) { return 0, nil },
		Record: func(_ context.Context, recorded string) error { name = recorded; return nil },
	})
	var logged *tail.Tail
	if err == nil {
		logged, err = tail.Open(ctx, c.bucket, name)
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

// A member that is not suspended can still accept a proposal that a suspended one has, and so make it acknowledged.
func TestClosingRoundReadsOnlySuspendedMembers(t *testing.T) {
	for _, without := range []Rule{0, RuleSuspended} {
		synctest.Test(t, func(t *testing.T) {
			c := newStoppedCluster(t, without)
			c.nodes["a"].accept("in flight", "1")
			if found, want := c.close()["in flight"] == "1", !mutant.Disables(without, RuleSuspended); found != want {
				t.Errorf("without rules %b, the tail has the write: %t", without, found)
			}
		})
	}
}

func TestClosingRoundReadsLargeValuesInPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, want := newStoppedCluster(t, 0), map[string]string{}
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
		c := newStoppedCluster(t, 0)
		for key, seconds := range map[string][2]time.Duration{"stale": {-25, -20}, "connected": {-10, 0}} {
			var object backup.LogBuilder
			from, to := cut.Add(seconds[0]*time.Second), cut.Add(seconds[1]*time.Second)
			object.Add(0, to, []byte(key), valueAt(key, "1", from))
			w := backup.Watermark{From: from, To: to, Partitions: []int{0}}
			h := backup.LogHeader{Partitions: 1, Watermarks: []backup.Watermark{w}}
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
