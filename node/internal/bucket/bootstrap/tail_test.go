package bootstrap

import (
	"context"
	"fmt"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/tail"
	"kai/node/internal/mutant"
	"kai/node/record"
	"kai/node/ring"
)

// After a move, a later write may have a lower timestamp than the snapshot's, because its epoch is higher.
func TestTailReplacesTheSnapshotWhateverItsTimestamps(t *testing.T) {
	load := tailWithEarlierTimestamps(t)
	check(t, load(4, 0))
	check(t, load(1, 0))
	check(t, load(16, 8<<10))
}

func TestMutantSnapshotReplacesTheTail(t *testing.T) {
	story := func() error { return tailWithEarlierTimestamps(t)(4, 0) }
	mutant.Catch(t, "the records by the length of their values are map[8:300]", story, "bootstrap.TailWins")
}

// tailWithEarlierTimestamps stores a snapshot, and a tail that overwrites a third of its keys and deletes another.
// It returns a function that loads both into a new node and checks the result.
func tailWithEarlierTimestamps(t *testing.T) (load func(partitions int, memory int64) error) {
	const keys, partitions = 300, 4
	source := newNode(t, newBucket(t), partitions)
	source.fill(t, keys, 8)
	source.snapshot(t, testCluster, "s")
	source.stop()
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
	o, err := object.Put(t.Context(), source.bucket, testCluster, "a", time.Now(), header)
	check(t, err)
	logged := []backup.TailObject{{Name: o.Name, Size: o.Size, Partitions: backup.BitmapOf(0, 1, 2, 3)}}
	name, err := backup.PutTail(t.Context(), source.bucket, "s", "a", backup.Tail{
		Cluster: testCluster, Logs: []backup.TailLog{{Cluster: testCluster, Objects: logged}},
	})
	check(t, err)

	return func(partitions int, memory int64) error {
		n := newNode(t, source.bucket, partitions)
		defer n.stop()
		n.Tail = &Origin{
			Open: func(ctx context.Context) (*tail.Tail, error) {
				opened, err := tail.Open(ctx, n.bucket, name)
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
		check(t, Load(t.Context(), n.Options))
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
