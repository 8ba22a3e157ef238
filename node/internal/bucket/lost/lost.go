// Package lost prepares the seal of a generation that cannot take a final snapshot: it finds the latest point in the
// bucket, checks that no node is running, and makes the log a tail of the snapshot or folds it into a new one.
// "kai backup seal --lost" and the nodes' unattended recovery both run these steps.
package lost

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"gocloud.dev/gcerrors"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/source"
	"kai/node/record"
)

// Progress receives notes and the progress of long steps.
type Progress interface {
	Notef(format string, args ...any)
	// Start begins a task that is counted in unit. The caller calls finish when it has ended.
	Start(title, unit string) (step func(done, total int), finish func())
}

// Workflow holds what all steps need.
type Workflow struct {
	Bucket   *backup.Bucket
	Progress Progress

	// The remaining fields are optional.

	// ReadBack replaces ReadRecords as the check that a snapshot can be loaded.
	ReadBack func(context.Context, *backup.Manifest) (catalog.Count, error)
	// Suffix ends the names of the snapshots, so that workflows which run at the same time do not share one.
	Suffix string
	// MemoryBytes bounds the records that are held at once.
	MemoryBytes int64
	// ReadBackBytes is the size up to which a snapshot is read back and folded although nothing seems wrong with it.
	// The default is 64 MiB, which takes a few seconds.
	ReadBackBytes int64
}

// Plan is a pinned snapshot from which a lost generation can continue.
type Plan struct {
	Workflow
	Base  *backup.Manifest
	Count catalog.Count
	// Era is the latest flush era that a surviving node knew, if any.
	Era uint32
	// Unread is set while the result of Apply has not been read back.
	Unread bool
	// Tail is what Apply has made of the log, unless that was a snapshot.
	Tail *backup.Tail

	generation backup.Founded
	faults     []backup.Fault // of Base
	founding   ring.Founding
	key        string        // that the nodes have most likely used
	pending    record.Cutoff // the delayed flush that CheckBase has found, if it is not due
	unpin      func()
}

// Prepare checks the named snapshot. The default is the generation's newest, or else the one that it was bootstrapped
// from. The caller must close the plan.
func (w Workflow) Prepare(ctx context.Context, g *backup.Founded, named *backup.Manifest) (*Plan, error) {
	all, err := backup.List(ctx, w.Bucket)
	if err != nil {
		return nil, err
	}
	p, err := w.newPlan(*g, all)
	if err != nil {
		return nil, err
	}
	p.Base = named
	if named == nil {
		if p.Base, err = baseOf(all, *g); err != nil {
			return nil, err
		}
	}
	if p.unpin, err = backup.Pin(ctx, w.Bucket, p.Base, "seal"+w.Suffix); errors.Is(err, backup.ErrDenied) {
		p.unpin = func() {}
	} else if err != nil {
		return nil, err
	}
	if p.Unread = named == nil && w.resumable(ctx, p.Base); p.Unread {
		p.Count = catalog.CountOf(p.Base)
		return p, nil
	}
	if err := p.readBase(ctx, named != nil); err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// readBase reads the base back. Damage to the generation's initial snapshot is left to CheckBase, unless an operator
// has named that snapshot.
func (p *Plan) readBase(ctx context.Context, named bool) error {
	count, err := p.readBack(ctx, p.Base)
	var damaged *DamagedError
	if !named && p.Base.Cluster != p.generation.Cluster && errors.As(err, &damaged) {
		p.Progress.Notef("warning: the cluster's initial snapshot %s is damaged; a partition that cannot be rebuilt "+
			"stays unavailable, or, if it has later writes, loses its damaged records with --partial", p.Base.Snapshot)
		p.faults, err = damaged.Faults, nil
	}
	if err != nil {
		return fmt.Errorf("the cluster was not sealed: %w", err)
	}
	p.Count, p.Unread = count, false
	return nil
}

// resumable reports whether m is too large to be read back, and nothing is known against it: no pack is missing or
// marked, and no load has met damage. The nodes that load it find any other damage.
func (w Workflow) resumable(ctx context.Context, m *backup.Manifest) bool {
	var bytes int64
	for _, e := range m.Entries {
		if e.Unavailable != "" || e.Records > 0 && e.Sum == 0 { // without a sum, a load cannot rebuild a table
			return false
		}
		bytes += e.Bytes
	}
	if bytes <= cmp.Or(w.ReadBackBytes, 64<<20) {
		return false
	}
	noted, err := backup.DamageNoted(ctx, w.Bucket, m.Snapshot)
	return err == nil && !noted && backup.CheckResumable(ctx, w.Bucket, m.Snapshot) == nil
}

// newPlan returns a plan that has no base yet.
func (w Workflow) newPlan(g backup.Founded, all []backup.Summary) (*Plan, error) {
	founding, err := generation.FoundingOf(&g)
	p := &Plan{Workflow: w, generation: g, founding: founding}
	for _, s := range all {
		if s.Cluster == g.Cluster && (s.Complete() || s.Err != nil) {
			p.key = s.Key
		}
	}
	return p, err
}

// Close releases the snapshot.
func (p *Plan) Close() { p.unpin() }

// baseOf returns the snapshot that the log of g extends.
func baseOf(all []backup.Summary, g backup.Founded) (*backup.Manifest, error) {
	s, err := backup.PlanSources(all, g, time.Time{})
	if err != nil || s.Base != nil {
		return s.Base, err
	}
	if origin, _ := g.Origin(); origin != "" { // PlanSources has reported an invalid one
		return nil, errNoSnapshot(backup.BaseOf(origin))
	}
	return nil, errors.New("the cluster has no complete snapshot: name one of another cluster, or start empty " +
		"under another KAI_CLUSTER")
}

// ReadLog reads the whole log that extends the base. It refuses a gap unless partial is set: the missing objects can
// often be restored, but not once the generation is sealed.
func (p *Plan) ReadLog(ctx context.Context, partial bool) (*continuous.Point, error) {
	if err := p.checkStillNewest(ctx); err != nil {
		return nil, err
	}
	point, err := p.readLog(ctx, p.Base, p.generation.Cluster)
	switch {
	case err != nil:
		return nil, fmt.Errorf("the cluster was not sealed: cannot read the log: %w; if another try fails too, "+
			"name snapshot %s to give up the changes after it", err, p.Base.Snapshot)
	case point.Gap != nil && !partial:
		return nil, fmt.Errorf("the cluster was not sealed: %w; restore the objects from the bucket's old versions, "+
			"or add --partial to give up the writes and deletions in the gap", point.Gap)
	case point.Gap != nil:
		p.Progress.Notef("warning: %v; later changes are recovered only in part", point.Gap)
	}
	return point, nil
}

// readLog opens the latest point of a cluster's log after base, and reads all of its records.
func (w Workflow) readLog(ctx context.Context, base *backup.Manifest, cluster string) (*continuous.Point, error) {
	step, finish := w.Progress.Start("reading the log", "objects")
	target := continuous.Target{Base: base, Cluster: cluster, MemoryBytes: w.MemoryBytes}
	point, err := continuous.Open(ctx, w.Bucket, target, step)
	finish()
	if err != nil {
		return nil, err
	}
	step, finish = w.Progress.Start("verifying the log", "objects")
	defer finish()
	return point, point.Verify(ctx, step)
}

// checkStillNewest fails if the cluster has completed another snapshot, as its last nodes do when they stop.
func (p *Plan) checkStillNewest(ctx context.Context) error {
	all, err := backup.List(ctx, p.Bucket)
	if err != nil {
		return err
	}
	now, err := baseOf(all, p.generation)
	if err != nil {
		return err
	}
	if now.Snapshot != p.Base.Snapshot {
		return fmt.Errorf("the cluster was not sealed: snapshot %s has become its newest in the meantime; make sure "+
			"that all its nodes have stopped, then run the command again", now.Snapshot)
	}
	return nil
}

// Apply returns a snapshot that, with p.Tail if that is set, holds point. It follows CheckBase.
func (p *Plan) Apply(ctx context.Context, point *continuous.Point) (*backup.Manifest, catalog.Count, error) {
	flushed := point.EnterEra(p.Era)
	if _, records := point.Size(); records == 0 && !flushed {
		return p.Base, p.Count, nil
	}
	if p.Unread {
		t, err := point.Tail(ctx, "seal"+p.Suffix)
		if err == nil {
			_, logged := (&source.Tail{Tail: *t}).Size()
			p.Tail = t
			return p.Base, catalog.Count{Records: p.Count.Records + logged, Exact: p.Count.Exact && logged == 0}, nil
		}
		if !errors.Is(err, continuous.ErrNeedsFold) {
			return nil, p.Count, p.comparisonFailed(err)
		}
	}
	name := continuous.FoldedPrefix + catalog.Timestamp() + p.Suffix
	step, finish := p.Progress.Start("applying the log", "partitions")
	folded, err := point.Fold(ctx, name, step)
	if finish(); err != nil {
		p.Abandon(ctx, name)
		return nil, p.Count, fmt.Errorf("the cluster was not sealed: cannot apply the log to snapshot %s: %w",
			p.Base.Snapshot, err)
	}
	p.Unread = false
	count, err := p.readBack(ctx, folded)
	if err != nil {
		err = fmt.Errorf("the cluster was not sealed: %w", err)
	}
	return folded, count, err
}

// Abandon removes an incomplete snapshot, also after ctx has ended.
func (w Workflow) Abandon(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
	defer cancel()
	if err := backup.Abandon(ctx, w.Bucket, name); err != nil {
		w.Progress.Notef("warning: incomplete snapshot %s stays listed until it expires: %v", name, err)
	}
}

// Open opens a snapshot that must be complete.
func Open(ctx context.Context, b *backup.Bucket, name string) (*backup.Manifest, error) {
	m, err := backup.Open(ctx, b, name)
	if gcerrors.Code(err) == gcerrors.NotFound {
		return nil, errNoSnapshot(name)
	}
	return m, err
}

func errNoSnapshot(name string) error {
	return fmt.Errorf("there is no complete snapshot %q: see kai backup list", name)
}
