package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/contract/api"
	"kai/node/internal/data/cluster"
	"kai/node/internal/storage/basefile"
	"kai/node/message"
	"kai/node/replica"
	"kai/node/ring"
	"kai/node/store"
)

// yieldFor is how long the load leaves processors to clients after a lookup.
const yieldFor = time.Second

// Deferrer is the local replica. *replica.Replica implements it.
type Deferrer interface {
	CanDefer(context.Context) bool
	Defer(replica.Origin, []ring.Partition) error
	Unloaded(ring.Partition) bool
	Fill(ctx context.Context, p ring.Partition, bytes int) basefile.Sink
}

// Background loads the initial snapshot while the node serves, and is the replica's Origin meanwhile. It does nothing
// unless Load has left the snapshot to it. Its methods are safe for concurrent use, and those of a nil one do nothing.
type Background struct {
	replica Deferrer
	life    context.Context // ends the lookups when Run returns
	end     context.CancelFunc
	opened  chan struct{} // closed when leaves is set for the first time
	leaves  atomic.Pointer[leaves]
	stall   atomic.Pointer[stall]
	// lookedUp is the time of the last lookup that succeeded. The start counts as one: a woken node has clients.
	lookedUp atomic.Pointer[time.Time]
	lookups  atomic.Int64 // under way

	// These are set before loading becomes true.
	o        Options
	deferral deferral
	own      []ring.Partition
	loading  atomic.Bool

	queue    queue
	download download
}

// NewBackground starts nothing.
func NewBackground(r Deferrer) *Background {
	b := &Background{replica: r, opened: make(chan struct{})}
	b.queue.hurried = make(chan struct{}, 1)
	b.life, b.end = context.WithCancel(context.Background())
	return b
}

func (b *Background) start(o Options, d deferral) error {
	b.o, b.deferral, b.own = o, d, o.founded()
	if err := b.replica.Defer(b, b.own); err != nil {
		return err
	}
	b.lookedUp.Store(new(time.Now()))
	b.loading.Store(true)
	return nil
}

// open enables lookups. The attempt has been prepared for m.
func (b *Background) open(m *backup.Manifest, prepared *attempt) {
	prepared.everywhere = true
	if prepared.Tail != nil {
		// The replica lets local records win. A leaf without their keys would look wrong to a read that began earlier.
		tail := *prepared.Tail
		tail.Stored, prepared.Tail = func(ring.Partition, uint64, []byte) bool { return false }, &tail
	}
	b.leaves.Store(newLeaves(b.download.cached(b.o.Quarantine.o.Bucket), m, prepared, prepared.sortBytes/2))
	context.AfterFunc(b.life, b.leaves.Load().indexes.close)
	close(b.opened)
}

// Peek implements replica.Origin.
func (b *Background) Peek(p ring.Partition, hash uint64, key []byte) (enc []byte, known bool) {
	if l := b.leaves.Load(); l != nil {
		return l.peek(p, hash, key)
	}
	return nil, false
}

// Fetch implements replica.Origin.
func (b *Background) Fetch(ctx context.Context, p ring.Partition, hash uint64) {
	b.FetchKey(ctx, p, hash, nil)
}

// FetchKey is Fetch for one key, or for all with its leaf if key is nil.
func (b *Background) FetchKey(ctx context.Context, p ring.Partition, hash uint64, key []byte) {
	select {
	case <-b.opened:
	case <-b.life.Done():
	case <-ctx.Done():
	}
	l := b.leaves.Load()
	if l == nil {
		return
	}
	b.lookups.Add(1)
	defer b.lookups.Add(-1)
	defer b.download.watchLookup()()
	if l.fetch(ctx, b.life, lookupID{p, message.Leaf(hash), string(key)}) != nil {
		b.Hurry(p) // its load reports the error, or rebuilds the leaf
		return
	}
	b.lookedUp.Store(new(time.Now()))
}

// Hurry implements replica.Origin.
func (b *Background) Hurry(p ring.Partition) { b.queue.hurry(p) }

func (b *Background) yielding() bool { return time.Since(*b.lookedUp.Load()) < yieldFor }

// Status returns nil unless the load is under way.
func (b *Background) Status() *api.Loading {
	if b == nil || !b.loading.Load() {
		return nil
	}
	s := &api.Loading{Snapshot: b.o.Founding.Snapshot, Partitions: len(b.own), Problem: b.Reason()}
	l := b.leaves.Load()
	for _, p := range b.own {
		var bytes int64
		if l != nil {
			bytes = l.manifest.Entries[p].Bytes
		}
		if s.Bytes += bytes; !b.replica.Unloaded(p) {
			s.LoadedPartitions, s.LoadedBytes = s.LoadedPartitions+1, s.LoadedBytes+bytes
		}
	}
	return s
}

// stall is why the last try has failed, and what to do.
type stall struct{ problem, fix string }

// Problem says why the load is stalled, and what to do. Both are empty if all is well.
func (b *Background) Problem() (problem, fix string) {
	if b == nil {
		return "", ""
	} else if s := b.stall.Load(); s != nil {
		return s.problem, s.fix
	}
	return "", ""
}

// Reason is the results of Problem in one text.
func (b *Background) Reason() string {
	if problem, fix := b.Problem(); problem != "" {
		return problem + ". " + fix
	}
	return ""
}

func (b *Background) unloaded() []ring.Partition {
	return slices.DeleteFunc(slices.Clone(b.own), func(p ring.Partition) bool { return !b.replica.Unloaded(p) })
}

// Run loads the partitions, and returns nil when that is done or ctx ends. It must be called after Load.
func (b *Background) Run(ctx context.Context) error {
	if b == nil {
		return nil
	}
	defer b.end()
	if !b.loading.Load() {
		return nil
	}
	r := &backgroundRun{Background: b, release: func() {}}
	r.loader.attempt = newAttempt(b.o) // until pin has a prepared one
	defer func() { r.release() }()
	began, stopLogging := time.Now(), b.logProgress(ctx)
	defer stopLogging()
	var logged time.Time
	for pause := b.o.Quarantine.o.Poll / 32; b.o.Replica.Healthy(); pause = min(2*pause, b.o.Quarantine.o.Poll) {
		err := r.step(ctx)
		if err == nil {
			b.loading.Store(false)
			b.stall.Store(nil)
			b.leaves.Store(nil)
			b.o.Logger.Info("snapshot loaded", "snapshot", b.o.Founding.Snapshot, "records", r.loader.records.Load(),
				"bytes", r.loader.bytes.Load(), "took", time.Since(began).Round(time.Millisecond).String())
			break
		} else if ctx.Err() != nil {
			break
		}
		s := b.describe(err)
		if b.stall.Store(s); time.Since(logged) >= reminderInterval {
			logged = time.Now()
			b.o.Logger.Error("cannot finish loading the initial snapshot; retrying", "problem", s.problem, "fix", s.fix)
		}
		if !beat.Sleep(ctx, pause) {
			break
		}
	}
	return nil
}

func (b *Background) describe(err error) *stall {
	fix := "Check the bucket and this node's access to it."
	if backup.IsDamage(err) {
		fix = b.o.Quarantine.Fix()
	} else if errors.Is(err, store.ErrFull) {
		fix = "Free some disk space, or use a larger disk."
	}
	return &stall{fix: fix, problem: fmt.Sprintf("this node cannot load %d partitions of snapshot %s (%v), "+
		"so requests for their keys and new snapshots may fail", len(b.unloaded()), b.o.Founding.Snapshot, err)}
}

func (b *Background) logProgress(ctx context.Context) (stop func()) {
	return everySecond(ctx, func(logs bool) {
		switch s := b.Status(); {
		case !logs || s == nil || s.Problem != "":
		case b.download.running.Load():
			b.o.Logger.Info("downloading snapshot", "snapshot", s.Snapshot, "bytes", b.download.bytes.Load())
		default:
			b.o.Logger.Info("loading snapshot", "snapshot", s.Snapshot, "partitions", s.LoadedPartitions,
				"of_partitions", s.Partitions, "bytes", s.LoadedBytes, "of_at_most", s.Bytes)
		}
	})
}

// backgroundRun is the state of Run.
type backgroundRun struct {
	*Background
	loader  loader // has a manifest once the snapshot is pinned
	release func()
}

// step tries each unloaded partition once. It returns nil if the load has ended.
func (r *backgroundRun) step(ctx context.Context) error {
	var err error
	if len(r.unloaded()) > 0 {
		if err = r.pin(ctx); err == nil {
			err = r.loader.pass(ctx)
			_, cause := r.loader.left()
			err = cmp.Or(cause, err)
		}
	}
	if backup.IsDamage(err) {
		r.leaveToRepair(ctx)
	}
	if len(r.unloaded()) > 0 {
		return cmp.Or(err, errInterrupted)
	}
	if err := cluster.PutMeta(ctx, r.o.Meta, loadedMeta, []byte(r.o.Founding.Snapshot)); err != nil {
		return err
	}
	return cluster.PutMeta(ctx, r.o.Meta, deferredMeta, nil)
}

// pin keeps the snapshot in the bucket, and starts its download. After a restart it also enables lookups.
func (r *backgroundRun) pin(ctx context.Context) error {
	if r.loader.manifest != nil {
		return nil
	}
	m, release, err := r.o.Snapshots.Open(ctx, r.o.Founding.Snapshot, "founder-"+string(r.o.Self))
	if err != nil {
		return err
	}
	if r.leaves.Load() == nil {
		a := newAttempt(r.o)
		a.Resumed, a.resumed = nil, r.deferral.Resumed
		if err := a.prepare(ctx, m); err != nil {
			release()
			return err
		}
		r.open(m, a)
	}
	stopIndexing := r.leaves.Load().indexes.prefetch(r.life, r.replica.Unloaded)
	downloaded, dropCopy := r.startDownload(ctx, m)
	r.release = func() {
		stopIndexing()
		dropCopy()
		release()
	}
	r.loader = loader{
		attempt: r.leaves.Load().rules, manifest: m, queue: &r.queue, yielding: r.yielding, lookups: &r.lookups,
		download: &r.download, downloaded: downloaded,
		unloaded: r.replica.Unloaded, sink: r.replica.Fill, batchDone: r.batchDone,
	}
	return nil
}

// batchDone ends the report of a stall as soon as the load advances again.
func (r *backgroundRun) batchDone(err error) {
	if _, cause := r.loader.left(); err == nil && cause == nil {
		r.stall.Store(nil)
	}
}

// leaveToRepair ends the load of the partitions that a write quorum of the other members holds whole.
func (r *backgroundRun) leaveToRepair(ctx context.Context) {
	var unloaded []int
	for _, p := range r.unloaded() {
		unloaded = append(unloaded, int(p))
	}
	needed := r.o.Quarantine.notServedByPeers(unloaded)
	for _, p := range unloaded {
		if slices.Contains(needed, p) {
			continue
		}
		sink := r.replica.Fill(ctx, ring.Partition(p), 0)
		if sink.Attach() == nil { // otherwise the next step tries again
			r.o.Logger.Warn("a partition cannot be read from the snapshot, so repair copies it from its other replicas",
				"snapshot", r.o.Founding.Snapshot, "partition", p)
		}
		sink.Close()
	}
}
