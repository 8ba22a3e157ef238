package backupctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/data/cluster"
	"kai/node/internal/mutant"
)

const (
	// DefaultLostWait spans three polls of the bucket by any surviving node.
	DefaultLostWait = 90 * time.Second
	// maxClockLead keeps nodes whose clocks are ahead from treating a probe as expired.
	maxClockLead = time.Hour
)

// SealLostOptions are the options of SealLost.
type SealLostOptions struct {
	// Cluster is the cluster's name. Confirm must repeat it.
	Cluster, Confirm string
	// Snapshot defaults to the generation's newest, or else the one that it was bootstrapped from, with the
	// changes from the log.
	Snapshot string
	// Wait is how long surviving nodes have to respond. Zero skips the check.
	Wait time.Duration
	// Partial accepts a gap in the log.
	Partial bool
}

// SealLost ends a cluster whose nodes and disks are all lost. It first reads back the snapshot that the next
// generation will start from, and then checks that no node is running.
func (c Controller) SealLost(ctx context.Context, opts SealLostOptions) (none SealResult, err error) {
	if opts.Confirm != "" && opts.Confirm != opts.Cluster { // never suggest confirming a different cluster
		return none, usagef("--confirm names cluster %q, but KAI_CLUSTER is %q: set it to the lost cluster's name",
			opts.Confirm, opts.Cluster)
	}
	g, err := c.confirmGeneration(ctx, opts.Cluster, opts.Confirm)
	if err != nil {
		return none, err
	}
	founding, err := catalog.FoundingOf(g)
	if err != nil {
		return none, err
	}
	latest, err := c.newestOf(ctx, g.Cluster)
	if err != nil {
		return none, err
	}
	m, err := c.chooseRecoveryPoint(ctx, opts.Snapshot, latest, backup.BaseOf(founding.Snapshot))
	if err != nil {
		return none, err
	}
	unpin, err := c.pin(ctx, m, "seal", false)
	if err != nil {
		return none, err
	}
	defer unpin()
	count, err := c.checkLoadable(ctx, m)
	if opts.Snapshot == "" && m.Cluster != g.Cluster && errors.As(err, new(*DamagedError)) {
		c.Progress.Notef("warning: the cluster's initial snapshot %s is damaged; the next nodes will rebuild "+
			"its partitions, or leave them unavailable", m.Snapshot)
		err = nil // as the lost nodes may have done, whose writes are in the log
	}
	if err != nil {
		return none, fmt.Errorf("the cluster was not sealed: %w", err)
	}
	if c.Bucket.AllowUnauthenticated && c.Bucket.Key != nil && m.Key == "" {
		c.Progress.Notef("snapshot %s is not encrypted: new nodes that have KAI_BACKUP_KEY need "+
			"KAI_BACKUP_ALLOW_UNAUTHENTICATED=true to load it", m.Snapshot)
	}
	if opts.Wait > 0 {
		probe := backup.Begin{Cluster: g.Cluster, Partitions: founding.Partitions, Leaves: archive.Leaves}
		// Nodes ignore a snapshot with another key, and theirs may have changed since the newest one.
		keys := slices.Compact([]string{latest.Key, c.Bucket.Key.ID()})
		if err := c.checkLost(ctx, probe, keys, opts.Wait); err != nil {
			return none, err
		}
	}
	var gap string
	if opts.Snapshot == "" {
		if err := c.checkStillNewest(ctx, g.Cluster, latest); err != nil {
			return none, err
		}
		p, err := c.finalPoint(ctx, m, g.Cluster, opts.Partial)
		if err == nil {
			gap = describePoint(p).Gap
			m, count, err = c.foldLog(ctx, p, count)
		}
		if err != nil {
			return none, fmt.Errorf("the cluster was not sealed: %w", err)
		}
	}
	result, err := c.writeSeal(ctx, g, m, count, true)
	result.Gap = gap
	return result, err
}

// checkStillNewest fails if the cluster has completed another snapshot, as its last nodes do when they stop.
func (c Controller) checkStillNewest(ctx context.Context, id string, before backup.Summary) error {
	switch now, err := c.newestOf(ctx, id); {
	case err != nil:
		return err
	case now.Err != nil:
		return newestUnreadable(now)
	case now.Snapshot != before.Snapshot:
		return fmt.Errorf("the cluster was not sealed: snapshot %s has become its newest in the meantime; make sure "+
			"that all its nodes have stopped, then run the command again", now.Snapshot)
	}
	return nil
}

func (c Controller) chooseRecoveryPoint(
	ctx context.Context, named string, latest backup.Summary, initial string,
) (*backup.Manifest, error) {
	switch {
	case named != "":
		return c.Find(ctx, named)
	case latest.Err != nil:
		return nil, newestUnreadable(latest)
	case latest.Complete():
		return latest.Manifest, nil
	case initial != "":
		return c.Find(ctx, initial)
	}
	return nil, errors.New("the cluster has no complete snapshot: name one of another cluster, or start empty " +
		"under another KAI_CLUSTER")
}

// checkLoadable reads every record of m. It tolerates damage in bytes that m does not use, because no live data is
// left to repair it from.
func (c Controller) checkLoadable(ctx context.Context, m *backup.Manifest) (count catalog.Count, err error) {
	if mutant.Disables(c.Without, RuleReadBack) {
		return catalog.CountOf(m), nil
	}
	if c.lacksKey(m) {
		count, err = c.verifyChecksums(ctx, m)
	} else {
		count, err = c.readRecords(ctx, m, func(p int) bool { return m.Entries[p].Unavailable == "" })
	}
	if errors.As(err, new(*DamagedError)) {
		err = fmt.Errorf("%w: name an older snapshot from kai backup list, or start a cluster under another "+
			"KAI_CLUSTER and run kai backup restore --partial", err)
	}
	return count, err
}

// checkLost requests a snapshot for each key, and fails if any node works on one of the cluster's snapshots. This
// protects a running cluster from an operator who has pointed a new cluster of the same name at its bucket.
func (c Controller) checkLost(ctx context.Context, probe backup.Begin, keys []string, wait time.Duration) error {
	known := map[string]bool{}
	before, _, err := c.activity(ctx, probe.Cluster, known)
	if err != nil {
		return err
	}
	for i, key := range keys {
		probe.Snapshot, probe.Key = fmt.Sprintf("lost-%s-%d", catalog.Timestamp(), i+1), key
		if err := catalog.Announce(ctx, c.Bucket, probe, wait+maxClockLead); err != nil {
			return err
		}
		defer c.abandon(ctx, probe.Snapshot)
	}
	task := c.Progress.Start("checking for survivors", "polls")
	defer task.Finish()
	for began := time.Now(); ; {
		task.Update(int64(time.Since(began)/pollInterval), int64(wait/pollInterval))
		if !cluster.Sleep(ctx, min(wait, pollInterval)) {
			return fmt.Errorf("the cluster was not sealed: %w", ctx.Err())
		}
		switch parts, completed, err := c.activity(ctx, probe.Cluster, known); {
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
func (c Controller) activity(ctx context.Context, id string, known map[string]bool) (int, bool, error) {
	begun, completed, err := backup.Begun(ctx, c.Bucket, id, known)
	if err != nil {
		return 0, false, err
	}
	total := 0
	for _, name := range begun {
		parts, err := backup.Parts(ctx, c.Bucket, name)
		if err != nil {
			return 0, false, err
		}
		total += parts
	}
	return total, completed != nil, nil
}
