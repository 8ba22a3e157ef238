package source

import (
	"context"
	"slices"

	"kai/backup"
	"kai/node/record"
)

// looseObjects is how many objects of the generations' own logs a tail may have before it is compacted.
const looseObjects = 12

// Compaction shortens the tail that a generation starts from. A generation that ends without a snapshot adds its log to
// that tail, so every short wake would otherwise add to the requests of all later ones.
type Compaction struct {
	Bucket *backup.Bucket
	// Node makes the names of the objects unique.
	Node string
	// MemoryBytes is as in Reader. ObjectBytes is the size of a new object.
	MemoryBytes int64
	ObjectBytes int
}

// Run stores a tail that reads like the named one, for OpenCompacted to find, and returns the number of objects that it
// has replaced. It does nothing for a snapshot or a short tail. Any number of nodes may run it, or be killed in it.
func (c Compaction) Run(ctx context.Context, name string) (replaced int, err error) {
	t, err := OpenTail(ctx, c.Bucket, name)
	if t == nil {
		return 0, err
	}
	first := firstToCompact(t.Logs)
	if first == len(t.Logs) {
		return 0, nil
	}
	recent := &Tail{Tail: t.Tail}
	recent.Logs = t.Logs[first:]
	merged, err := c.rewrite(ctx, name, recent)
	if err != nil {
		return 0, err
	}
	short := t.Tail
	short.Logs = slices.Clone(t.Logs[:first])
	for _, l := range recent.Logs {
		if l.Era != 0 { // the flush still removes what the earlier logs and the base hold
			short.Logs = append(short.Logs, backup.TailLog{Cluster: l.Cluster, Era: l.Era})
		}
		replaced += len(l.Objects)
	}
	short.Logs = append(short.Logs, backup.TailLog{Objects: merged})
	return replaced, backup.PutCompactedTail(ctx, c.Bucket, name, short)
}

// firstToCompact returns the index of the first log to rewrite, or their number. The result of an earlier compaction is
// included only if it is not much larger than what follows it, so a record is rewritten a logarithmic number of times.
func firstToCompact(logs []backup.TailLog) int {
	first, loose, generations := len(logs), 0, 0
	var bytes int64
	for i, l := range slices.Backward(logs) {
		var size int64
		for _, o := range l.Objects {
			size += o.Size
		}
		if l.Compacted() && size > 2*bytes {
			break
		}
		if !l.Compacted() && len(l.Objects) > 0 {
			loose += len(l.Objects)
			generations++
		}
		first, bytes = i, bytes+size
	}
	// One generation's log alone is no sign of short wakes, and the next snapshot usually ends its use.
	if loose <= looseObjects || generations < 2 {
		return len(logs)
	}
	return first
}

// rewrite stores the newest state of each key of t in new objects.
func (c Compaction) rewrite(ctx context.Context, name string, t *Tail) (objects []backup.TailObject, err error) {
	m, err := backup.Open(ctx, c.Bucket, backup.BaseOf(name))
	if err != nil {
		return nil, err
	}
	var builder backup.LogBuilder
	put := func(ctx context.Context) error {
		o, err := builder.PutCompacted(ctx, c.Bucket, name, c.Node, len(objects), m.Partitions)
		objects, builder = append(objects, o), backup.LogBuilder{}
		return err
	}
	// The cut is a cluster time, which stays ahead for hours after a clock was wrong. A tombstone cannot be undone, so
	// the clock that clients' requests are judged by must have reached the expiry too.
	expiredBy := t.Cut
	if now := c.Bucket.Now(); now.Before(expiredBy) {
		expiredBy = now
	}
	expired := uint32(max(0, expiredBy.Add(-backup.LogOverlap).Unix()))
	r := Reader{Bucket: c.Bucket, Partitions: m.Partitions, Tail: t, MemoryBytes: c.MemoryBytes}
	every := func(int) bool { return true }
	_, err = r.Read(ctx, every, false, func(ctx context.Context, p int, all []backup.Item) error {
		for _, it := range all {
			if dead, _ := record.Dead(it.Value, expired); dead && record.Holds(it.Key, it.Value) > 0 {
				it.Value = tombstone(it.Key, it.Value) // the base may have an earlier value
			}
			builder.Add(p, t.Cut, it.Key, it.Value)
			if builder.Size() < c.ObjectBytes {
				continue
			}
			if err := put(ctx); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil && builder.Size() > 0 {
		err = put(ctx)
	}
	return objects, err
}

// OpenCompacted is OpenTail, but returns the result of a Compaction if there is one that can be read.
func OpenCompacted(ctx context.Context, b *backup.Bucket, name string) (*Tail, error) {
	if !backup.IsTail(name) {
		return nil, nil
	}
	if t, err := OpenTail(ctx, b, backup.CompactedName(b, name)); err == nil {
		return t, nil
	}
	return OpenTail(ctx, b, name)
}
