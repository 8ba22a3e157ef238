package lost

import (
	"context"
	"fmt"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/catalog"
)

const (
	// ProbeWait spans three looks of any surviving node at the notice, and one of its listings of the snapshots.
	ProbeWait = 90 * time.Second
	// maxClockLead keeps nodes whose clocks are ahead from treating a probe as expired.
	maxClockLead = time.Hour
	pollInterval = time.Second
)

// Probe requests a snapshot for each key, and fails if any node works on one of the cluster's snapshots. This
// protects a running cluster from an operator who has pointed a new cluster of the same name at its bucket.
func (p *Plan) Probe(ctx context.Context, wait time.Duration) error {
	probe := backup.Begin{Cluster: p.generation.Cluster, Partitions: p.founding.Partitions, Leaves: archive.Leaves}
	// Nodes ignore a snapshot with another key, and theirs may have changed since the newest one.
	keys := slices.Compact([]string{p.key, p.Bucket.Key.ID()})
	known := map[string]bool{}
	before, _, err := p.activity(ctx, probe.Cluster, known)
	if err != nil {
		return err
	}
	for i, key := range keys {
		probe.Snapshot = fmt.Sprintf("%s%s-%d%s", archive.ProbePrefix, catalog.Timestamp(), i+1, p.Suffix)
		probe.Key = key
		if err := catalog.Announce(ctx, p.Bucket, probe, wait+maxClockLead); err != nil {
			return err
		}
		defer p.Abandon(ctx, probe.Snapshot)
	}
	step, finish := p.Progress.Start("checking for survivors", "polls")
	defer finish()
	for began := time.Now(); ; {
		step(int(time.Since(began)/pollInterval), int(wait/pollInterval))
		if !beat.Sleep(ctx, min(wait, pollInterval)) {
			return fmt.Errorf("the cluster was not sealed: %w", ctx.Err())
		}
		switch parts, completed, err := p.activity(ctx, probe.Cluster, known); {
		case err != nil:
			return err
		case completed || parts > before:
			return fmt.Errorf("cluster %s is not lost: some of its nodes are running. Seal it without --lost to keep "+
				"all its data, or stop them first if they cannot serve. A separate cluster needs its own "+
				"KAI_CLUSTER, bucket or prefix", probe.Cluster)
		case time.Since(began) >= wait:
			return nil
		}
	}
}

// activity counts the parts of a cluster's incomplete snapshots, and reports whether a snapshot that is not in known
// is complete.
func (p *Plan) activity(ctx context.Context, id string, known map[string]bool) (int, bool, error) {
	begun, completed, err := backup.Begun(ctx, p.Bucket, id, known)
	if err != nil {
		return 0, false, err
	}
	total := 0
	for _, name := range begun {
		parts, err := backup.Parts(ctx, p.Bucket, name)
		if err != nil {
			return 0, false, err
		}
		total += parts
	}
	return total, completed != nil, nil
}
