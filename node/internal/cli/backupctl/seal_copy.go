package backupctl

import (
	"context"
	"fmt"
)

// sealCopy is SealLost for a replica of the bucket, which may lack any of the recent objects.
func (c Controller) sealCopy(ctx context.Context, opts SealLostOptions) (none SealResult, err error) {
	replica, err := c.workflow().OpenCopy(ctx, opts.Cluster)
	if err != nil {
		return none, err
	}
	if opts.Confirm != opts.Cluster {
		return none, usagef("this permanently ends cluster %q in this bucket, at the newest point that is complete: "+
			"stop the replication, and rerun with --confirm %[1]s", opts.Cluster)
	}
	plan, point, err := replica.Newest(ctx)
	if err != nil {
		return none, err
	}
	defer plan.Close()
	if opts.Wait > 0 {
		if err := replica.Probe(ctx, opts.Wait); err != nil {
			return none, err
		}
	}
	if err := plan.CheckBase(ctx, point, false, false); err != nil {
		return none, err
	}
	m, count, err := plan.Apply(ctx, point)
	if err != nil {
		return none, err
	}
	start, err := plan.Start(ctx, m, false) // a missing object may have cancelled a delayed flush
	if err != nil {
		return none, err
	}
	seal, err := replica.Seal(ctx, start)
	if err != nil {
		return none, fmt.Errorf("the seal may or may not have been written: %w; run the command again", err)
	}
	recovered := describePoint(point)
	if point.Base.Completed.After(recovered.Time) {
		recovered.Time = point.Base.Completed
	}
	return SealResult{
		Cluster: seal.Cluster, Generation: seal.Generation, Snapshot: m.Snapshot, Cut: m.Cut, Count: count, Lost: true,
		Point: recovered,
	}, nil
}
