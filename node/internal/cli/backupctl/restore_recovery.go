package backupctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/base/ring"
)

// RecoveryRestore is the restore that follows "kai recover" when the cluster has continuous backup: a merge of the
// latest point into the recovered partitions. A nil RecoveryRestore does nothing.
type RecoveryRestore struct {
	ctl        Controller
	plan       *RestorePlan
	partitions int // of the cluster, whose number may differ from the snapshot's
}

// PlanRecovery must precede the recovery, because the next snapshot will lack the lost data. It returns nil if the
// cluster has no continuous backup or no lost partition. Otherwise it calls open for the bucket, which Close closes.
func (c Controller) PlanRecovery(ctx context.Context, open func() (*backup.Bucket, error)) (*RecoveryRestore, error) {
	asking, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	st, err := c.status(asking)
	if err != nil || st.Backup == nil || st.Backup.ContinuousSeconds == 0 {
		return nil, err
	}
	if lost, err := c.Client(c.Admin).Lost(asking); err != nil {
		return nil, &StatusError{err}
	} else if len(lost.Partitions) == 0 {
		return nil, nil
	}
	if c.Bucket, err = open(); err != nil {
		return nil, err
	}
	plan, err := c.planLatest(ctx, st.Cluster.ID)
	if err != nil {
		_ = c.Bucket.Close() // nothing is buffered
		return nil, err
	}
	return &RecoveryRestore{c, plan, st.Cluster.Partitions}, nil
}

// planLatest plans a merge of a cluster's latest point that skips what is damaged.
func (c Controller) planLatest(ctx context.Context, cluster string) (*RestorePlan, error) {
	s, err := c.latestSources(ctx, cluster)
	base := s.Base
	if err != nil || base == nil {
		return nil, cmp.Or(err, errors.New("the bucket has no complete snapshot of this cluster"))
	}
	point, err := c.openPoint(ctx, base, cluster, time.Time{})
	if err != nil {
		return nil, err
	}
	if point.Gap != nil {
		c.Progress.Notef("warning: %v", point.Gap)
	}
	plan := &RestorePlan{contents: contents{Manifest: base, point: point}}
	plan.opts.Mode, plan.opts.Partial = console.RestoreMerge, true
	plan.unpin, err = c.pin(ctx, base, "recover", false)
	return plan, err
}

// Close releases the snapshot and the bucket.
func (r *RecoveryRestore) Close() {
	if r != nil {
		r.plan.Close()
		_ = r.ctl.Bucket.Close() // nothing is buffered
	}
}

// WithHint extends the error of a recovery that the node may have carried out all the same.
func (r *RecoveryRestore) WithHint(err error) error {
	if r == nil || !errors.Is(err, console.ErrUnreachable) {
		return err
	}
	return fmt.Errorf("%w; the node may still recover the partitions, and another kai recover would not restore "+
		"those: follow it with %s", err, r.command())
}

// command repeats the restore by hand.
func (r *RecoveryRestore) command() string {
	return "kai backup restore " + r.plan.Snapshot + " --time latest --older --partial"
}

// Run restores the partitions that were recovered. It returns nil if there is nothing to do.
func (r *RecoveryRestore) Run(ctx context.Context, recovery console.Recovery) (*RestoreResult, error) {
	if r == nil {
		return nil, nil
	}
	r.plan.only = make([]bool, r.partitions)
	for _, p := range recovery.Partitions {
		r.plan.only[p.Partition] = r.plan.only[p.Partition] || p.Recovered // it may be damaged on several nodes
	}
	if !slices.Contains(r.plan.only, true) {
		return nil, nil
	}
	result, err := r.ctl.Restore(ctx, r.plan)
	if err != nil {
		err = fmt.Errorf("the partitions were recovered, but not restored in full: %w; repeat it with %s",
			err, r.command())
	}
	return &result, err
}

func (p *RestorePlan) onlyHasKey(key []byte) bool {
	return p.only == nil || p.only[ring.PartitionOf(ring.Hash(key), len(p.only))]
}

// onlyOverlaps reports whether a partition of the snapshot may have keys of the recovered partitions.
func (p *RestorePlan) onlyOverlaps(partition int) bool {
	n, of := len(p.only), p.Partitions
	return p.only == nil || slices.Contains(p.only[partition*n/of:((partition+1)*n-1)/of+1], true)
}
