package load

import (
	"cmp"
	"context"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
)

// Run loads the partitions, and retries after a failure with a growing pause. It returns nil when all are loaded, the
// replica has lost its vote, or ctx ends. It must be called after Load.
func (b *Background) Run(ctx context.Context) error {
	if b == nil {
		return nil
	}
	defer b.endLookups()
	if !b.loading.Load() {
		return nil
	}
	r := &backgroundRun{Background: b, release: func() {}}
	r.loader.attempt = newAttempt(b.o) // its counters are read even if pin is never called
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

// backgroundRun is the state of Run.
type backgroundRun struct {
	*Background
	loader  loader // has a manifest once the snapshot is pinned
	release func() // undoes pin
}

// step tries each unloaded partition once. If none is left, it durably marks the load as finished and returns nil.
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

// pin prepares r.loader, once. It keeps a prune from deleting the snapshot, and starts the download of its indexes and
// records. After a restart it also enables lookups, which Load does at the first start.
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
		r.enableLookups(m, a)
	}
	stopIndexing := r.leaves.Load().indexes.prefetch(r.lookupCtx, r.replica.Unloaded)
	downloaded, dropCopy := r.startDownload(ctx, m)
	r.release = func() {
		stopIndexing()
		dropCopy()
		release()
	}
	r.loader = loader{
		attempt: r.leaves.Load().rules, manifest: m, queue: &r.queue, throttled: r.throttled, lookups: &r.lookups,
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

// leaveToRepair gives up on the damaged partitions that a write quorum of the other members holds whole. It marks them
// as loaded, so that this node is an ordinary replica that has missed writes, and repair fills them.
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
