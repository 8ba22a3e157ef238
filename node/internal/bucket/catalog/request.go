package catalog

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/cluster"
)

// Timestamp returns the current time as it appears in the names of snapshots.
func Timestamp() string { return time.Now().UTC().Format("20060102T150405Z") }

// ManualName returns the default name of a snapshot that an operator asks for.
func ManualName() string { return "manual-" + Timestamp() }

// CheckTakesSnapshots explains why the node with that status would not take a snapshot, or returns nil.
func CheckTakesSnapshots(ctx context.Context, b *backup.Bucket, st console.Status) error {
	switch {
	case st.Cluster.ID == "":
		return fmt.Errorf("%w: %s", cluster.ErrNotBootstrapped, st.Cluster.Founding)
	case st.Backup == nil:
		return fmt.Errorf("node %s takes no snapshots: it was started without KAI_BACKUP_URL", st.NodeID)
	case !st.ClusterTime.IsZero() && st.ClusterTime.Before(st.Now):
		return fmt.Errorf("node %s has not confirmed its time with the other nodes yet: check kai doctor, and try "+
			"again in a minute", st.NodeID)
	}
	seal, err := generation.SealOf(ctx, b, st.Cluster.Name, st.Cluster.Generation)
	if err == nil && seal != nil && seal.Cluster == st.Cluster.ID {
		return fmt.Errorf("generation %d of cluster %q has ended, with snapshot %s: its nodes take no more snapshots",
			seal.Generation, st.Cluster.Name, seal.Snapshot)
	}
	return err
}

// NewBegin describes a snapshot with the nodes' clock and key, which may differ from this machine's.
func NewBegin(b *backup.Bucket, st console.Status, name string) backup.Begin {
	return backup.Begin{
		Cluster: st.Cluster.ID, Snapshot: name, Partitions: st.Cluster.Partitions, Leaves: archive.Leaves,
		Cut: cmp.Or(st.ClusterTime, st.Now), Key: NodesKey(b, st),
	}
}

// NodesKey returns the ID of the key that the nodes encrypt with.
func NodesKey(b *backup.Bucket, st console.Status) string {
	if st.Backup == nil {
		return b.Key.ID()
	}
	return st.Backup.Key
}

// Announce requests a snapshot with exactly the key that begin names, even if that is none.
func Announce(ctx context.Context, b *backup.Bucket, begin backup.Begin, patience time.Duration) error {
	err := backup.Announce(ctx, WithoutKey(b), &begin, patience)
	if err == nil {
		backup.Notify(ctx, b)
	}
	return err
}

// WithoutKey returns a view of b that neither encrypts nor decrypts.
func WithoutKey(b *backup.Bucket) *backup.Bucket {
	keyless := *b
	keyless.Key = nil
	return &keyless
}
