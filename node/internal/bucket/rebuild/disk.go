package rebuild

import (
	"context"
	"fmt"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
)

// diskObjectBytes is the size, before compression, at which Upload starts another object.
const diskObjectBytes = 16 << 20

// Scanner lists a partition of a stopped node. *offline.Directory implements it.
type Scanner interface {
	Records(p ring.Partition, fn func(key, enc []byte) error) error
}

// Upload stores some partitions of a node of m's cluster in the bucket, where Read finds them, and counts the records.
func Upload(
	ctx context.Context, b *backup.Bucket, m *backup.Manifest, disk Scanner, partitions []int,
) (records int64, err error) {
	var object backup.LogBuilder
	var last time.Time
	flush := func() error {
		if object.Size() == 0 {
			return nil
		}
		last = time.Unix(0, max(time.Now().UnixNano(), last.UnixNano()+1))
		_, err := object.Put(ctx, b, backup.SalvageLog(m.Snapshot), "disk", last, backup.LogHeader{Partitions: m.Partitions})
		object = backup.LogBuilder{}
		return err
	}
	for _, p := range partitions {
		err := disk.Records(ring.Partition(p), func(key, enc []byte) error {
			records++
			if object.Add(p, m.Cut, key, enc); object.Size() < diskObjectBytes {
				return nil
			}
			return flush()
		})
		if err != nil {
			return records, err
		}
	}
	return records, flush()
}

// TakenBy returns the snapshot of the given cluster that holds some partitions of m, and their numbers in it. That is m
// itself, or an earlier one if m's cluster never served them.
func TakenBy(
	ctx context.Context, b *backup.Bucket, m *backup.Manifest, partitions []int, cluster string,
) (*backup.Manifest, []int, error) {
	for seen := map[string]bool{}; m.Cluster != cluster; {
		i := slices.IndexFunc(partitions, func(p int) bool { return m.Entries[p].Unavailable != "" })
		if i < 0 || seen[m.Snapshot] {
			return nil, nil, fmt.Errorf("it belongs to cluster %s, but snapshot %s to cluster %s: "+
				"use a data directory from before the resume", cluster, m.Snapshot, m.Cluster)
		}
		seen[m.Snapshot] = true
		origin, err := backup.Open(ctx, b, backup.BaseOf(m.Entries[partitions[i]].Unavailable))
		if err != nil {
			return nil, nil, err
		}
		own := func(p int) bool { return m.Entries[p].Unavailable == "" }
		inherited := slices.DeleteFunc(slices.Clone(partitions), own)
		m, partitions = origin, overlapping(inherited, m.Partitions, origin.Partitions)
	}
	return m, partitions, nil
}
