package load

import (
	"context"
	"fmt"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/source"
	"kai/node/internal/test/mutant"
	"kai/node/record"
)

// After a move, a later write may have a lower timestamp than the snapshot's, because its epoch is higher.
func TestTailReplacesTheSnapshotWhateverItsTimestamps(t *testing.T) {
	load := tailWithEarlierTimestamps(t)
	for _, how := range []func(context.Context, Options) error{Load, loadWithheld} {
		check(t, load(how, 4, 0))
		check(t, load(how, 1, 0))
		check(t, load(how, 16, 8<<10))
	}
}

// loadWithheld loads all partitions as if they had been withheld.
func loadWithheld(ctx context.Context, o Options) error {
	var partitions []int
	for p := range o.Founding.Partitions {
		partitions = append(partitions, p)
	}
	_, _, err := newAttempt(o).loadWithheld(ctx, partitions)
	return err
}

func TestMutantSnapshotReplacesTheTail(t *testing.T) {
	story := func() error { return tailWithEarlierTimestamps(t)(loadWithheld, 4, 0) }
	mutant.Catch(t, "the records by the length of their values are map[8:300]", story, "load.TailWins")
}

// tailWithEarlierTimestamps stores a snapshot, and a tail that overwrites a third of its keys and deletes another.
// It returns a function that loads both into a new node and checks the result.
func tailWithEarlierTimestamps(t *testing.T) func(func(context.Context, Options) error, int, int64) error {
	const keys, partitions = 300, 4
	old := newNode(t, newBucket(t), partitions)
	old.fill(t, keys, 8)
	old.snapshot(t, testCluster, "s")
	old.stop()
	var object backup.LogBuilder
	earlier := record.NewStamp(record.Ticks(time.Unix(1759999999, 0)), 1)
	for i := range keys * 2 / 3 {
		key := fmt.Appendf(nil, "key8-%d", i)
		r := record.Record{Kind: record.Tombstone, Version: earlier, Ballot: record.Ballot{Epoch: 3, Stamp: earlier}}
		if i < keys/3 {
			r.Kind, r.Value = record.Value, []byte("new")
		}
		object.Add(int(ring.PartitionOf(ring.Hash(key), partitions)), time.Now(), key, record.Append(nil, key, &r))
	}
	header := backup.LogHeader{Partitions: partitions}
	o, err := object.Put(t.Context(), old.bucket, testCluster, "a", time.Now(), header)
	check(t, err)
	logged := []backup.TailObject{{Name: o.Name, Size: o.Size, Partitions: backup.BitmapOf(0, 1, 2, 3)}}
	name, err := backup.PutTail(t.Context(), old.bucket, "s", "a", backup.Tail{
		Cluster: testCluster, Logs: []backup.TailLog{{Cluster: testCluster, Objects: logged}},
	})
	check(t, err)

	return func(load func(context.Context, Options) error, partitions int, memory int64) error {
		n := newNode(t, old.bucket, partitions)
		defer n.stop()
		n.Tail = n.tailOptions(name, memory)
		n.Quarantine = NewQuarantine(QuarantineOptions{
			Self: n.Self, Founding: n.Founding, Table: n.Table, Replica: n.replica, Logger: discard,
			Bucket: func(context.Context) (*backup.Bucket, error) { return n.bucket, nil },
		})
		check(t, load(t.Context(), n.Options))
		byLength := map[int]int{}
		n.scan(t, func(_ ring.Partition, _, enc []byte) {
			var r record.Record
			record.View(enc, &r)
			byLength[len(r.Value)]++
		})
		if byLength[0] != keys/3 || byLength[len("new")] != keys/3 || byLength[8] != keys/3 {
			return fmt.Errorf("%d partitions: the records by the length of their values are %v", partitions, byLength)
		}
		return nil
	}
}

// tailOptions has the node read the named tail within that much memory.
func (n *testNode) tailOptions(name string, memory int64) *TailOptions {
	return &TailOptions{
		Open: func(ctx context.Context) (*source.Tail, error) {
			opened, err := source.OpenTail(ctx, n.bucket, name)
			if err == nil {
				opened.MemoryBytes = memory
			}
			return opened, err
		},
		Stored: func(p ring.Partition, hash uint64, key []byte) bool {
			_, found, _ := n.store.Get(nil, p, hash, key)
			return found
		},
	}
}
