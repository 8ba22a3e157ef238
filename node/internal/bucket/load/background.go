package load

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replica"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/wire/message"
)

// throttleFor is how long the load leaves processors to clients after a lookup.
const throttleFor = time.Second

// Deferrer is the local replica, which can serve a partition before it is loaded. *replica.Replica implements it.
type Deferrer interface {
	Defer(replica.Origin, []ring.Partition) error
	Unloaded(ring.Partition) bool
	Fill(ctx context.Context, p ring.Partition, bytes int) basefile.Sink
}

// Background lets a node serve before it has loaded its initial snapshot. It has two jobs:
//
//   - It is the replica's Origin: it looks up in the snapshot each key that has no local record yet (this file).
//   - Run copies the snapshot to the disk, partition by partition (background_run.go).
//
// It is idle unless Load has called start. Its methods are safe for concurrent use. Run and the methods that report
// its status accept a nil receiver.
type Background struct {
	replica Deferrer

	// start sets these before loading becomes true.
	o          Options
	deferral   deferral         // what the node has stored so that a restart can continue the load
	partitions []ring.Partition // that this node loads
	loading    atomic.Bool

	lookupCtx      context.Context // ends when Run returns
	endLookups     context.CancelFunc
	lookupsEnabled chan struct{}          // closed when leaves is first set
	leaves         atomic.Pointer[leaves] // reads and caches records of the snapshot; nil once it is loaded
	lookups        atomic.Int64           // how many are running
	// lastLookup is when one last succeeded. The start counts as one, because a node that was woken has clients.
	lastLookup atomic.Pointer[time.Time]

	queue    queue
	download download
	stall    atomic.Pointer[stall] // nil while the load advances
}

// NewBackground returns an idle Background.
func NewBackground(r Deferrer) *Background {
	b := &Background{replica: r, lookupsEnabled: make(chan struct{})}
	b.queue.hurried = make(chan struct{}, 1)
	b.lookupCtx, b.endLookups = context.WithCancel(context.Background())
	return b
}

// start makes the replica look up the missing keys of this node's partitions here. Lookups wait for enableLookups.
func (b *Background) start(o Options, d deferral) error {
	b.o, b.deferral, b.partitions = o, d, o.founded()
	if err := b.replica.Defer(b, b.partitions); err != nil {
		return err
	}
	b.lastLookup.Store(new(time.Now()))
	b.loading.Store(true)
	return nil
}

// enableLookups lets lookups read the snapshot m. prepared is the filter that decides which of its records count. The
// lookups take it over: each pass of the load makes its own.
func (b *Background) enableLookups(m *backup.Manifest, prepared *attempt) {
	// The load skips partitions that have moved away. Lookups need not check that, because the replica does.
	prepared.everywhere = true
	if prepared.Tail != nil {
		// The load also skips the keys that the log's tail has stored. Lookups must not: a read that found no local
		// record a moment earlier would take the key for absent. The replica prefers local records anyway.
		tail := *prepared.Tail
		tail.Stored = func(ring.Partition, uint64, []byte) bool { return false }
		prepared.Tail = &tail
	}
	bucket := b.download.cached(b.o.Quarantine.o.Bucket) // it reads the local copy where that is complete
	cacheBytes := prepared.sortBytes / 2                 // the tail has been read, so the cache borrows its memory
	l := newLeaves(bucket, m, prepared, cacheBytes)
	b.leaves.Store(l)
	context.AfterFunc(b.lookupCtx, l.indexes.close)
	close(b.lookupsEnabled)
}

// Peek implements replica.Origin. It only looks into the cache that Fetch fills.
func (b *Background) Peek(p ring.Partition, hash uint64, key []byte) (enc []byte, known bool) {
	if l := b.leaves.Load(); l != nil {
		return l.peek(p, hash, key)
	}
	return nil, false
}

// Fetch implements replica.Origin. It reads the record of key from the snapshot into the cache, or all records of its
// leaf if key is nil. It reports no error: after a failure Peek does not know the key, and the replica answers Busy.
func (b *Background) Fetch(ctx context.Context, p ring.Partition, hash uint64, key []byte) {
	select {
	case <-b.lookupsEnabled:
	case <-b.lookupCtx.Done():
	case <-ctx.Done():
	}
	l := b.leaves.Load()
	if l == nil {
		return
	}
	b.lookups.Add(1)
	defer b.lookups.Add(-1)
	defer b.download.watchLookup()()
	if l.fetch(ctx, b.lookupCtx, lookupID{p, message.Leaf(hash), string(key)}) != nil {
		b.Hurry(p) // the partition's load reports the error, or rebuilds the leaf
		return
	}
	b.lastLookup.Store(new(time.Now()))
}

// Hurry implements replica.Origin. It moves a partition to the front of the load.
func (b *Background) Hurry(p ring.Partition) { b.queue.hurry(p) }

// throttled reports whether a lookup has succeeded within throttleFor, so that the load should leave processors to
// lookups. Those that fail do not count, because only the end of the load helps them.
func (b *Background) throttled() bool { return time.Since(*b.lastLookup.Load()) < throttleFor }

func (b *Background) unloaded() []ring.Partition {
	return slices.DeleteFunc(slices.Clone(b.partitions), func(p ring.Partition) bool { return !b.replica.Unloaded(p) })
}
