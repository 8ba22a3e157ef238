package backupctl

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/lost"
	"kai/node/internal/cli/progress"
)

// DefaultLostWait is the default of SealLostOptions.Wait.
const DefaultLostWait = lost.ProbeWait

// SealLostOptions are the options of SealLost.
type SealLostOptions struct {
	// Cluster is the cluster's name. Confirm must repeat it.
	Cluster, Confirm string
	// Snapshot defaults to the generation's newest, or else the one that it was bootstrapped from, with the
	// changes from the log.
	Snapshot string
	// Wait is how long surviving nodes have to respond. Zero skips the check.
	Wait time.Duration
	// Partial accepts a gap in the log, and the loss of the records that a damaged initial snapshot lacks.
	Partial bool
	// LaggingCopy says that the bucket is a replica which may lack any recent objects. It excludes Snapshot and Partial.
	LaggingCopy bool
}

// SealLost ends a cluster whose nodes and disks are all lost. It first checks the snapshot that the next
// generation will start from, and then checks that no node is running.
func (c Controller) SealLost(ctx context.Context, opts SealLostOptions) (none SealResult, err error) {
	if opts.Confirm != "" && opts.Confirm != opts.Cluster { // never suggest confirming a different cluster
		return none, usagef("--confirm names cluster %q, but KAI_CLUSTER is %q: set it to the lost cluster's name",
			opts.Confirm, opts.Cluster)
	}
	if opts.LaggingCopy {
		return c.sealCopy(ctx, opts)
	}
	g, err := c.confirmGeneration(ctx, opts.Cluster, opts.Confirm)
	orphan, unregistered := errors.AsType[*generation.OrphanError](err)
	if unregistered {
		g, err = confirmOrphan(ctx, orphan, opts)
	}
	if err != nil {
		return none, err
	}
	var named *backup.Manifest
	if opts.Snapshot != "" {
		if named, err = c.Find(ctx, opts.Snapshot); err != nil {
			return none, err
		}
	}
	w := c.workflow()
	if opts.Partial { // what is given up must be known
		w.ReadBackBytes = math.MaxInt64
	}
	plan, err := w.Prepare(ctx, g, named)
	if err != nil {
		return none, err
	}
	defer plan.Close()
	m, start, count, gap := plan.Base, plan.Base.Snapshot, plan.Count, ""
	if c.Bucket.AllowUnauthenticated && c.Bucket.Key != nil && m.Key == "" {
		c.Progress.Notef("snapshot %s is not encrypted: new nodes that have KAI_BACKUP_KEY need "+
			"KAI_BACKUP_ALLOW_UNAUTHENTICATED=true to load it", m.Snapshot)
	}
	if opts.Wait > 0 {
		if err := plan.Probe(ctx, opts.Wait); err != nil {
			return none, err
		}
	}
	if unregistered {
		if err := orphan.Register(ctx, g); err != nil {
			return none, fmt.Errorf("the cluster was not sealed: cannot replace its registration: %w", err)
		}
		c.Progress.Notef("cluster %s had no registration, and is now generation %d", g.Cluster, g.Generation)
	}
	if named == nil {
		t, err := c.checkTail(ctx, g.Cluster, opts.Partial)
		if errors.Is(err, backup.ErrKey) { // ReadLog refuses, unless the log is empty
			c.Progress.Notef("warning: cannot check the log up to the hibernation: %v", err)
		} else if err != nil {
			return none, fmt.Errorf("the cluster was not sealed: %w", err)
		}
		plan.Era = t.Era(g.Cluster)
		p, err := plan.ReadLog(ctx, opts.Partial)
		if err == nil {
			err = plan.CheckBase(ctx, p, opts.Partial, false)
		}
		if err == nil {
			gap = describePoint(p).Gap
			m, count, err = plan.Apply(ctx, p)
		}
		if err == nil {
			start, err = plan.StartAlone(ctx, m, opts.Partial)
		}
		if err != nil {
			return none, err
		}
	}
	end := backup.Sealed{Snapshot: start, Lost: true, Latest: named == nil && !opts.Partial}
	result, err := c.writeSeal(ctx, g, m, count, end)
	result.Gap, result.Unread = gap, plan.Unread
	if err == nil && plan.Tail != nil {
		result.Snapshot, result.Cut = start, plan.Tail.Cut
	}
	return result, err
}

// confirmOrphan is confirmGeneration for a cluster whose registration is missing. It writes nothing.
func confirmOrphan(ctx context.Context, orphan *generation.OrphanError, opts SealLostOptions) (*backup.Founded, error) {
	switch {
	case opts.Snapshot == "" && !orphan.HasBase():
		return nil, orphan
	case opts.Confirm != opts.Cluster:
		return nil, usagef("%v", orphan)
	}
	return orphan.Registration(ctx)
}

// workflow returns the steps that the commands share with the nodes.
func (c Controller) workflow() lost.Workflow {
	w := lost.Workflow{Bucket: c.Bucket, Progress: lostProgress{c.Progress}, ReadBackBytes: c.ReadBackBytes}
	w.ReadBack = func(ctx context.Context, m *backup.Manifest) (catalog.Count, error) {
		if c.lacksKey(m) {
			return c.verifyChecksums(ctx, m)
		}
		return w.ReadRecords(ctx, m, func(p int) bool { return m.Entries[p].Unavailable == "" })
	}
	return w
}

// lostProgress implements lost.Progress.
type lostProgress struct{ progress.Reporter }

func (p lostProgress) Start(title, unit string) (step func(done, total int), finish func()) {
	task := p.Reporter.Start(title, unit)
	return task.Step, task.Finish
}
