package backupctl

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"gocloud.dev/gcerrors"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/data/cluster"
)

// CreateOptions are the options of Create.
type CreateOptions struct {
	// Name defaults to "manual-" and the time.
	Name string
	// URL is the bucket's URL. Create warns if the node uses another.
	URL string
	// Wait bounds the wait for completion. The nodes continue after it.
	Wait time.Duration
}

// Create asks the nodes for a snapshot and waits until it is complete.
func (c Controller) Create(ctx context.Context, opts CreateOptions) (Info, error) {
	st, err := c.status(ctx)
	if err != nil {
		return Info{}, err
	}
	if err := c.checkTakesSnapshots(ctx, st); err != nil {
		return Info{}, err
	}
	if opts.URL != st.Backup.URL {
		c.Progress.Notef("warning: node %s uses %s, not %s; unless these are the same bucket, no node will take "+
			"this snapshot", st.NodeID, st.Backup.URL, opts.URL)
	}
	begin := c.newBegin(st, cmp.Or(opts.Name, manualName()))
	err = c.announce(ctx, begin, archive.Patience)
	if gcerrors.Code(err) == gcerrors.FailedPrecondition {
		err = fmt.Errorf("snapshot %q already exists: choose another --name", begin.Snapshot)
	}
	if err != nil {
		return Info{}, err
	}
	m, err := c.awaitSnapshot(ctx, begin, opts.Wait)
	if err != nil {
		return Info{}, fmt.Errorf("%w; the nodes continue the snapshot in the background", err)
	}
	return Describe(m), nil
}

// Request is Create without the wait, for a node that has its own status. It returns the snapshot's name.
func (c Controller) Request(ctx context.Context, st console.Status) (string, error) {
	if err := c.checkTakesSnapshots(ctx, st); err != nil {
		return "", err
	}
	begin := c.newBegin(st, manualName())
	return begin.Snapshot, c.announce(ctx, begin, archive.Patience)
}

func manualName() string { return "manual-" + timestamp() }

func (c Controller) checkTakesSnapshots(ctx context.Context, st console.Status) error {
	switch {
	case st.Cluster.ID == "":
		return fmt.Errorf("%w: %s", cluster.ErrNotBootstrapped, st.Cluster.Founding)
	case st.Backup == nil:
		return fmt.Errorf("node %s takes no snapshots: it was started without KAI_BACKUP_URL", st.NodeID)
	}
	seal, err := backup.SealOf(ctx, c.Bucket, st.Cluster.Name, st.Cluster.Generation)
	if err == nil && seal != nil && seal.Cluster == st.Cluster.ID {
		return fmt.Errorf("generation %d of cluster %q has ended, with snapshot %s: its nodes take no more snapshots",
			seal.Generation, st.Cluster.Name, seal.Snapshot)
	}
	return err
}

// newBegin describes a snapshot with the nodes' clock and key, which may differ from this machine's. For old nodes
// that report neither, it falls back to this machine's.
func (c Controller) newBegin(st console.Status, name string) backup.Begin {
	return backup.Begin{
		Cluster: st.Cluster.ID, Snapshot: name, Partitions: st.Cluster.Partitions, Leaves: archive.Leaves,
		Cut: st.Now, Key: c.nodesKey(st),
	}
}

func (c Controller) nodesKey(st console.Status) string {
	if st.Now.IsZero() || st.Backup == nil {
		return c.Bucket.Key.ID()
	}
	return st.Backup.Key
}

// announce requests a snapshot with exactly the key that begin names, even if that is none.
func (c Controller) announce(ctx context.Context, begin backup.Begin, patience time.Duration) error {
	return backup.Announce(ctx, withoutKey(c.Bucket), &begin, patience)
}

// abandon withdraws the request for a snapshot unless it is complete. It also runs after an interrupt.
func (c Controller) abandon(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
	defer cancel()
	if err := backup.Abandon(ctx, c.Bucket, name); err != nil {
		c.Progress.Notef("warning: incomplete snapshot %s stays listed until it expires: %v", name, err)
	}
}

func (c Controller) awaitSnapshot(ctx context.Context, b backup.Begin, wait time.Duration) (*backup.Manifest, error) {
	task := c.Progress.Start("uploading", "partitions")
	defer task.Finish()
	for deadline := time.Now().Add(wait); ; {
		if m, err := backup.Open(ctx, c.Bucket, b.Snapshot); !notFound(err) {
			return m, err
		}
		if !time.Now().Before(deadline) {
			return nil, fmt.Errorf("snapshot %s is not complete after %s: check kai status for backup errors, "+
				"kai backup list for an earlier snapshot in progress, and that all nodes have the same "+
				"KAI_BACKUP_URL and KAI_BACKUP_KEY", b.Snapshot, wait.Round(time.Second))
		}
		// An unreadable part is no reason to give up: the nodes upload its partitions again.
		if done, err := backup.Progress(ctx, c.Bucket, b.Snapshot); err == nil {
			task.Update(int64(done), int64(b.Partitions))
		}
		if !cluster.Sleep(ctx, min(pollInterval, time.Until(deadline))) {
			return nil, fmt.Errorf("stopped waiting for snapshot %s: %w", b.Snapshot, ctx.Err())
		}
	}
}
