package backupctl

import (
	"context"
	"errors"
	"slices"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/ring"
)

// PlanRecovery plans the restore that follows "kai recover": a merge of the cluster's latest point. It must precede
// the recovery, because the next snapshot will lack the lost data. The caller narrows it with Only.
func (c Controller) PlanRecovery(ctx context.Context, st console.Status) (*RestorePlan, error) {
	all, err := backup.List(ctx, c.Bucket)
	if err != nil {
		return nil, err
	}
	if s := newest(all, st.Cluster.ID); s.Err != nil {
		return nil, newestUnreadable(s)
	}
	generations, err := c.generationsOf(ctx, st.Cluster.ID)
	if err != nil {
		return nil, err
	}
	for _, g := range generations {
		base := g.baseAt(all, time.Time{})
		if g.cluster != st.Cluster.ID || base == nil {
			continue
		}
		point, err := c.openPoint(ctx, base, g.cluster, time.Time{})
		if err != nil {
			return nil, err
		}
		if point.Gap != nil {
			c.Progress.Notef("warning: %v", point.Gap)
		}
		plan := &RestorePlan{manifest: base, point: point}
		plan.opts.Mode, plan.opts.Partial = console.RestoreMerge, true
		plan.unpin, err = c.pin(ctx, base, "recover", false)
		return plan, err
	}
	return nil, errors.New("the bucket has no complete snapshot of this cluster")
}

// Snapshot names the snapshot that the plan starts from.
func (p *RestorePlan) Snapshot() string { return p.manifest.Snapshot }

// Only narrows a plan to some of a cluster's partitions, whose number may differ from the snapshot's.
func (p *RestorePlan) Only(partitions []int, of int) {
	p.only = make([]bool, of)
	for _, partition := range partitions {
		p.only[partition] = true
	}
}

func (p *RestorePlan) onlyHasKey(key []byte) bool {
	return p.only == nil || p.only[ring.PartitionOf(ring.Hash(key), len(p.only))]
}

// onlyOverlaps reports whether a partition of the snapshot may have keys that Only selects.
func (p *RestorePlan) onlyOverlaps(partition int) bool {
	n, of := len(p.only), p.manifest.Partitions
	return p.only == nil || slices.Contains(p.only[partition*n/of:((partition+1)*n-1)/of+1], true)
}
