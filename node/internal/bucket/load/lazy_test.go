package load

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/test/fleet/simbucket"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// lazyNode has a snapshot of small and large records in a bucket that counts its requests.
type lazyNode struct {
	*testNode
	objects  *simbucket.Bucket
	requests *atomic.Int64
	want     map[string]string
	carry    *simbucket.Carrier // may be replaced while no request is under way
}

func newLazyNode(t *testing.T, records int) lazyNode {
	const partitions = 4
	n := lazyNode{objects: new(simbucket.Bucket), requests: new(atomic.Int64), want: map[string]string{}}
	n.carry = new(simbucket.Carrier(func(context.Context, string) error { return nil }))
	b := &backup.Bucket{Bucket: n.objects.Open(func(ctx context.Context, key string) error {
		n.requests.Add(1)
		return (*n.carry)(ctx, key)
	})}
	source := newNode(t, b, partitions)
	source.fill(t, records, 96)
	source.fill(t, 20, 8<<10)
	source.scan(t, func(_ ring.Partition, key, enc []byte) { n.want[string(key)] = string(enc) })
	source.snapshot(t, testCluster, "s")
	source.stop()

	n.testNode = newNode(t, b, partitions)
	n.Quarantine = NewQuarantine(QuarantineOptions{
		Self: n.Self, Founding: n.Founding, Table: n.Table, Replica: n.replica, Logger: discard,
		Bucket: func(context.Context) (*backup.Bucket, error) { return b, nil },
	})
	n.Background, n.LazyFrom = NewBackground(n.replica), 1
	n.Resumed = func(context.Context) (bool, error) { return true, nil }
	return n
}

func (n lazyNode) read(key string) string {
	hash, reply := ring.Hash([]byte(key)), make(chan string, 1)
	n.replica.Send(&message.Call{
		Request: message.Request{
			Kind: message.Read, Partition: ring.PartitionOf(hash, n.Founding.Partitions), Epoch: 1, Hash: hash,
			Key: []byte(key), Timeout: time.Minute,
		},
		Completion: cluster.Completion(func(call *message.Call) {
			if call.Reply.Status != message.OK {
				call.Reply.Record = []byte(call.Reply.Status.String())
			}
			reply <- string(call.Reply.Record)
		}),
	})
	return <-reply
}

func TestWorkBeforeTheFirstReplyDoesNotGrowWithTheData(t *testing.T) {
	cost := func(records int) (requests, bytes int64) {
		n := newLazyNode(t, records)
		_, stored, before := n.objects.Usage()
		n.requests.Store(0)
		check(t, Load(t.Context(), n.Options))
		if got := n.read("key96-7"); got != n.want["key96-7"] {
			t.Fatalf("the first reply is %q", got)
		}
		_, _, after := n.objects.Usage()
		t.Logf("%d records in %d bytes: %d requests, %d bytes", records, stored, n.requests.Load(), after-before)
		return n.requests.Load(), after - before
	}
	requests, bytes := cost(4_000)
	if moreRequests, moreBytes := cost(64_000); moreRequests > requests+1 || moreBytes > 2*bytes {
		t.Error("16 times the data costs much more before the first reply")
	}
}

func TestLookupsAndTheBackgroundLoadYieldTheSnapshot(t *testing.T) {
	n := newLazyNode(t, 2_000)
	check(t, Load(t.Context(), n.Options))
	if loaded, err := Loaded(n.Meta, n.Founding, n.Self); !loaded || n.Background.Status().LoadedPartitions != 0 {
		t.Fatalf("the load was not deferred: %v", err)
	}
	for key, enc := range n.want {
		if got := n.read(key); got != enc {
			t.Fatalf("%s is %q, want %q", key, got, enc)
		}
	}
	if got := n.read("absent"); got != "" {
		t.Fatalf("an absent key is %q", got)
	}
	check(t, n.Background.Run(t.Context()))
	stored := map[string]string{}
	n.scan(t, func(_ ring.Partition, key, enc []byte) { stored[string(key)] = string(enc) })
	if marker, _ := n.Meta.Meta(deferredMeta); !maps.Equal(stored, n.want) || len(marker) > 0 {
		t.Errorf("%d of %d records are stored, and the marker is %q", len(stored), len(n.want), marker)
	}
	if n.requests.Store(0); n.read("key96-7") == "" || n.read("absent") != "" || n.requests.Load() > 0 {
		t.Error("the loaded node does not answer by itself")
	}
}

func TestHalfLoadedNodeNeedsItsBucket(t *testing.T) {
	n := newLazyNode(t, 10)
	check(t, Load(t.Context(), n.Options))
	n.Background, n.Quarantine = nil, nil
	if err := Load(t.Context(), n.Options); err == nil {
		t.Error("the node starts without a bucket")
	}
}

func TestLoadBlocksUnlessAllPacksAreKnownToExist(t *testing.T) {
	for name, listing := range map[string]func(context.Context) error{
		"slow listing": func(ctx context.Context) error {
			beat.Sleep(ctx, time.Second)
			return ctx.Err()
		},
		"failed listing": func(context.Context) error { return errors.New("no listing") },
	} {
		t.Run(name, func(t *testing.T) {
			n, now := newLazyNode(t, 10), time.Now()
			n.Wall = func() time.Time { return now }
			synctest.Test(t, func(t *testing.T) {
				m, err := backup.Open(t.Context(), n.bucket, "s")
				check(t, err)
				*n.carry = func(ctx context.Context, key string) error {
					if key == "packs/" {
						return listing(ctx)
					}
					return nil
				}
				if got := newAttempt(n.Options).deferrable(t.Context(), m); got != (name == "slow listing") {
					t.Errorf("with all packs, deferrable is %v", got)
				}
				check(t, n.bucket.Delete(t.Context(), n.objects.Keys("packs/")[0]))
				if newAttempt(n.Options).deferrable(t.Context(), m) {
					t.Error("the node would serve without a pack")
				}
			})
		})
	}
}

func TestDeferredLoadStoresAPendingFlush(t *testing.T) {
	key, pending := record.CutoffKey(), record.Cutoff{Delay: time.Hour, Due: time.UnixMicro(1_800_000_000_000_000)}
	n := newLazyNode(t, 10)
	source := newNode(t, n.bucket, n.Founding.Partitions)
	a := newAttempt(source.Options)
	a.inherited.flush = pending
	stamp := record.NewStamp(record.Ticks(time.Unix(1760000000, 0)), 1)
	check(t, a.learn(t.Context(), key, encode(key, pending.Encode(), stamp)))
	check(t, a.wait())
	source.snapshot(t, testCluster, "flushing")
	n.Founding.Snapshot = "flushing"
	check(t, Load(t.Context(), n.Options))
	var r record.Record
	check(t, record.Decode(key, []byte(n.read(string(key))), &r))
	if n.Background.Status() == nil || string(r.Value) != string(pending.Encode()) {
		t.Errorf("the register holds %q", r.Value)
	}
}

func TestCacheSharesReadsAndBoundsItsBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, reads := &cache[int, string]{limit: 10}, atomic.Int32{}
		get := func(key int, err error) {
			value, got := c.get(t.Context(), key, func() (string, int64, error) {
				reads.Add(1)
				time.Sleep(time.Second)
				return fmt.Sprint(key), 4, err
			})
			if got != err || value != fmt.Sprint(key) {
				t.Errorf("key %d: %q, %v", key, value, got)
			}
		}
		get(1, context.DeadlineExceeded)
		var requests sync.WaitGroup
		for range 10 {
			requests.Go(func() { get(1, nil) })
		}
		requests.Wait()
		for _, key := range []int{2, 1, 3} {
			get(key, nil)
		}
		if _, kept := c.peek(2); kept || reads.Load() != 4 || c.bytes != 8 {
			t.Errorf("%d reads, %d bytes, the oldest is kept: %v", reads.Load(), c.bytes, kept)
		}
	})
}
