package continuous

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/quorum"
	"kai/node/record"
)

// busyNode is a cluster of one whose scans take long, and whose clients never stop writing new keys.
type busyNode struct {
	quorum.Replica // only Healthy is called

	log     *Log
	bucket  *backup.Bucket
	began   time.Time
	down    atomic.Bool // the bucket
	records int         // old ones in each partition
	perScan time.Duration
	giveWay func(context.Context, int)

	mu     sync.Mutex
	states map[string][]byte
}

const busyInterval = 5 * time.Second

var oldState = record.Append(nil, []byte("old"), &record.Record{Kind: record.Value, Ballot: someBallot})

func (n *busyNode) Healthy() bool     { return true }
func (n *busyNode) Renew([]byte) bool { return true }

func (n *busyNode) ChosenState(key []byte) ([]byte, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.states[string(key)], true
}

func (n *busyNode) ChosenStates(_ ring.Partition, keys [][]byte, buffer []byte) (states [][]byte, _ []byte) {
	for _, key := range keys {
		state, _ := n.ChosenState(key)
		states = append(states, state)
	}
	return states, buffer
}

func (n *busyNode) partitionOf(key []byte) ring.Partition {
	return ring.PartitionOf(ring.Hash(key), n.log.o.Partitions)
}

func (n *busyNode) write(key []byte) {
	stamp := record.NewStamp(record.Ticks(time.Now()), 1)
	r := record.Record{Kind: record.Value, Value: key, Version: stamp, Ballot: record.Ballot{Epoch: 1, Stamp: stamp}}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.states[string(key)] = record.Append(nil, key, &r)
	n.log.o.Journal.Record(n.partitionOf(key), key, r.Ballot)
}

// scan lists the old records, whose keys are three bytes that count up, and then the written ones.
func (n *busyNode) scan(p ring.Partition, after []byte, visit func(key, head []byte) error) error {
	first, key := 0, make([]byte, 3)
	if len(after) == 3 {
		first = int(after[0])<<16 | int(after[1])<<8 | int(after[2]) + 1
	}
	time.Sleep(n.perScan * time.Duration(min(n.records-first, scanRecords)) / time.Duration(n.records))
	for i := first; i < n.records && len(after) <= 3; i++ {
		key[0], key[1], key[2] = byte(i>>16), byte(i>>8), byte(i)
		if err := visit(key, oldState); err != nil {
			return err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	var keys []string
	for key := range n.states {
		if key > string(after) && n.partitionOf([]byte(key)) == p {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	for _, key := range keys {
		if err := visit([]byte(key), n.states[key]); err != nil {
			return err
		}
	}
	return nil
}

// start runs the node with ten writes a second, and a journal that holds those of about 40 seconds.
func (n *busyNode) start(t *testing.T, partitions int) {
	time.Sleep(time.Until(cut))
	n.bucket, n.began, n.states = &backup.Bucket{Bucket: memblob.OpenBucket(nil)}, time.Now(), map[string][]byte{}
	n.log = New(Options{
		Self: "n", Cluster: "c", Partitions: partitions, Quorum: ring.Quorum{N: 1, R: 1, W: 1},
		Interval: busyInterval, Timeout: time.Second, Skew: time.Second, Margin: time.Second,
		Journal: NewJournal(partitions, 12<<10), Coordinator: n, Voting: n.Healthy, Enabled: n.Healthy, Scan: n.scan,
		Configuration: func(ring.Partition) ring.Configuration {
			return ring.Configuration{Epoch: 1, Members: []ring.NodeID{"n"}}
		},
		Peers: func(ring.NodeID) quorum.Replica { return n }, Nodes: func() []ring.NodeID { return nil },
		Newest: func() time.Time { return n.began }, Logger: slog.New(slog.DiscardHandler), GiveWay: n.giveWay,
		Bucket: func(context.Context) (*backup.Bucket, error) {
			if n.down.Load() {
				return nil, errors.New("the bucket is down")
			}
			return n.bucket, nil
		},
	})
	n.log.Begin(true)
	var running sync.WaitGroup
	t.Cleanup(func() { running.Wait(); time.Sleep(time.Minute) }) // for the last scan to end
	running.Go(func() { _ = n.log.Run(t.Context()) })
	running.Go(func() {
		for i := 0; beat.Sleep(t.Context(), time.Second/10); i++ {
			n.write(fmt.Appendf(nil, "key%05d", i))
		}
	})
}

// missing returns how many of the keys the log lacks.
func (n *busyNode) missing(t *testing.T, keys map[string][]byte) int {
	base := &backup.Manifest{Begin: backup.Begin{Cluster: "c", Cut: n.began, Partitions: n.log.o.Partitions}}
	point, err := Open(t.Context(), n.bucket, Target{
		Base: base, Cluster: "c",
		ReadBase: func(context.Context, func(int) bool, bool, backup.Sink) (backup.Restored, error) {
			return backup.Restored{}, nil
		},
	}, nil)
	if err != nil || point.Gap != nil {
		t.Fatalf("%+v, %v", point, err)
	}
	all := func(int) bool { return true }
	_, err = point.Read(t.Context(), all, false, func(_ context.Context, _ int, items []backup.Item) error {
		for _, it := range items {
			delete(keys, string(it.Key))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return len(keys)
}

func TestLogLeavesScanMode(t *testing.T) {
	for name, c := range map[string]struct {
		partitions, records int
		perScan             time.Duration
	}{
		"all scans outlast the journal": {64, 10, 4 * time.Second},
		"one scan outlasts the journal": {8, 15 * scanRecords, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := &busyNode{records: c.records, perScan: c.perScan}
				n.start(t, c.partitions)
				n.down.Store(true)
				time.Sleep(10 * time.Minute)
				n.down.Store(false)
				time.Sleep(3 * time.Duration(c.partitions) * c.perScan)
				if scans := n.log.counters.scans.Load(); scans == 0 || scans > uint64(c.partitions) {
					t.Errorf("%d scans of %d partitions", scans, c.partitions)
				}
				n.mu.Lock()
				written, now := maps.Clone(n.states), time.Now()
				n.mu.Unlock()
				time.Sleep(2 * busyInterval)
				if lacks := n.missing(t, written); lacks > 0 || n.log.RecoveryPoint().Before(now) {
					t.Errorf("the log lacks %d keys, and is %v behind", lacks, time.Since(n.log.RecoveryPoint()))
				}
			})
		})
	}
}

func TestCatchUpGivesWayToClients(t *testing.T) {
	const partitions, pages = 8, 3
	for name, c := range map[string]struct{ perScan, rest, want time.Duration }{
		"the pacer asks for a rest":           {0, time.Second, time.Second},
		"the rest would outlast the timeout":  {0, time.Hour, 2500 * time.Millisecond},
		"a slow disk leaves no time for rest": {pages * 4 * time.Second, time.Hour, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var charged atomic.Int64
				n := &busyNode{records: pages * scanRecords, perScan: c.perScan}
				n.giveWay = func(ctx context.Context, bytes int) {
					began := time.Now()
					charged.Add(int64(bytes))
					beat.Sleep(ctx, c.rest)
					if rested := time.Since(began); bytes == scanRecords*recordCost && rested != c.want {
						t.Errorf("a page rested for %v, want %v", rested, c.want)
					}
				}
				n.start(t, partitions)
				time.Sleep(time.Minute)
				if charged.Load() != 0 {
					t.Errorf("ordinary rounds were charged %d bytes", charged.Load())
				}
				n.down.Store(true)
				time.Sleep(10 * time.Minute)
				n.down.Store(false)
				returned := time.Now()
				time.Sleep(4 * time.Minute)
				scans := int64(n.log.counters.scans.Load())
				if scans == 0 || scans > partitions || n.log.RecoveryPoint().Before(returned) {
					t.Errorf("after %d scans, the log is %v behind", scans, time.Since(n.log.RecoveryPoint()))
				}
				if least := scans * int64(n.records) * recordCost; charged.Load() < least {
					t.Errorf("%d scans were charged %d bytes, want at least %d", scans, charged.Load(), least)
				}
			})
		})
	}
}
