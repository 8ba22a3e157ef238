package load

import (
	"bytes"
	"context"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// lookupTimeout bounds one read of an index or of records. Later requests would share a read that hangs.
	lookupTimeout = 10 * time.Second
	// lookupShares bounds the reads under way. One that needs more than its share of the memory takes several.
	lookupShares = 256
	// itemBytes and resultBytes are the memory that a cached record and a cached result take besides keys and values.
	itemBytes, resultBytes = 48, 320
)

type opener = func(context.Context) (*backup.Bucket, error)

// lookupID names one key of a leaf, or all of them if key is empty.
type lookupID struct {
	p    ring.Partition
	leaf int
	key  string
}

func (id lookupID) whole() lookupID { return lookupID{p: id.p, leaf: id.leaf} }

// leaves reads single keys or leaves of a snapshot, as this node would store them.
type leaves struct {
	bucket   opener
	manifest *backup.Manifest
	rules    *attempt // only its admit is used

	indexes *indexes
	records cache[lookupID, []backup.Item] // sorted by key
	reading *semaphore.Weighted
	share   int64
}

// newLeaves divides memory between indexes, records and the reads under way.
func newLeaves(bucket opener, m *backup.Manifest, rules *attempt, memory int64) *leaves {
	l := &leaves{bucket: bucket, manifest: m, rules: rules, reading: semaphore.NewWeighted(lookupShares)}
	l.records.limit, l.share = memory/4, memory/2/lookupShares
	l.indexes = newIndexes(bucket, m, rules.Options, memory/4, l.reserve)
	return l
}

// reserve waits until a read may take that much memory.
func (l *leaves) reserve(ctx context.Context, bytes int64) (release func(), err error) {
	shares := min(1+bytes/l.share, lookupShares)
	if err := l.reading.Acquire(ctx, shares); err != nil {
		return nil, err
	}
	return func() { l.reading.Release(shares) }, nil
}

// peek implements replica.Origin.Peek.
func (l *leaves) peek(p ring.Partition, hash uint64, key []byte) (enc []byte, known bool) {
	id := lookupID{p, message.Leaf(hash), string(key)}
	items, known := l.records.peek(id)
	if !known {
		items, known = l.records.peek(id.whole())
	}
	if items = find(items, key); len(items) == 0 {
		return nil, known
	}
	return items[0].Value, true
}

// find returns the item with a key, or none.
func find(sorted []backup.Item, key []byte) []backup.Item {
	at, found := slices.BinarySearchFunc(sorted, key, func(item backup.Item, key []byte) int {
		return bytes.Compare(item.Key, key)
	})
	if !found {
		return nil
	}
	return []backup.Item{sorted[at]}
}

// fetch waits for a result until ctx ends. Its read ends with life.
func (l *leaves) fetch(ctx, life context.Context, id lookupID) error {
	_, err := l.records.get(ctx, id, func() ([]backup.Item, int64, error) {
		ctx, cancel := context.WithTimeout(life, lookupTimeout)
		defer cancel()
		items, err := l.lookUp(ctx, life, id)
		return items, sizeOf(items) + int64(len(id.key)), err
	})
	return err
}

func (l *leaves) lookUp(ctx, life context.Context, id lookupID) ([]backup.Item, error) {
	plan, err := l.indexes.plan(ctx, life, id)
	if err != nil {
		return nil, err
	}
	if !plan.Whole() || id == id.whole() {
		return l.read(ctx, plan)
	}
	items, err := l.records.get(ctx, id.whole(), func() ([]backup.Item, int64, error) { // its keys share the read
		ctx, cancel := context.WithTimeout(life, lookupTimeout)
		defer cancel()
		items, err := l.read(ctx, plan)
		return items, sizeOf(items), err
	})
	return find(items, []byte(id.key)), err
}

func (l *leaves) read(ctx context.Context, plan *backup.Lookup) (admitted []backup.Item, err error) {
	b, err := l.bucket(ctx)
	if err != nil {
		return nil, err
	}
	release, err := l.reserve(ctx, plan.Cost())
	if err != nil {
		return nil, err
	}
	defer release()
	items, err := plan.Read(ctx, b.Unlimited()) // a client is waiting
	if err != nil {
		return nil, err
	}
	for _, item := range items {
		enc, err := l.rules.admitClient(item)
		if err != nil {
			return nil, err
		} else if enc != nil {
			admitted = append(admitted, backup.Item{Key: bytes.Clone(item.Key), Value: bytes.Clone(enc)})
		}
	}
	slices.SortFunc(admitted, func(a, b backup.Item) int { return bytes.Compare(a.Key, b.Key) })
	return admitted, nil
}

func sizeOf(items []backup.Item) int64 {
	size := int64(resultBytes)
	for _, item := range items {
		size += int64(len(item.Key) + len(item.Value) + itemBytes)
	}
	return size
}

// admitClient is admit without the registers, which a node that defers its load has stored already.
func (a *attempt) admitClient(item backup.Item) (enc []byte, err error) {
	if !record.Internal(item.Key) {
		_, _, enc, err = a.admit(item.Key, item.Value)
	}
	return enc, err
}
