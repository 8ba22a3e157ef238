//go:build linux && (amd64 || arm64)

package advice

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// restorable proves that the bucket has the data: it starts the next generation from it.
func (c *cluster) restorable() {
	c.T.Helper()
	c.destroy(c.Nodes...)
	c.kai("kai backup seal --lost --confirm e2e --wait 0")
	c.up(c.Nodes...)
	c.intact()
}

func TestFindingNoBackups(t *testing.T) {
	aloneAndThree(t, func(t *testing.T, nodes int) {
		c := start(t, nodes, "KAI_DRAIN_TIMEOUT=0")
		c.expect(advice{"no_backups", "Set KAI_BACKUP_URL on every node"})
		c.restart(c.Nodes, "KAI_BACKUP_URL=file://"+c.bucket())
		c.expect(advice{"no_snapshot", "Resolve any bucket or backup error, then run"})
		c.run("kai backup create")
		c.expect(advice{"no_drill", "regularly to prove"})
		c.run("kai backup drill")
		c.resolved()
		c.restorable()
	})
}

// The first snapshot uploads slowly enough to be waited for.
func TestFindingFirstSnapshot(t *testing.T) {
	c := start(t, 1, "KAI_DRAIN_TIMEOUT=0")
	c.write("bulk", 16, 100_000)
	c.restart(c.Nodes, "KAI_BACKUP_URL=file://"+c.bucket(), "KAI_BACKUP_INTERVAL=1m", "KAI_BACKUP_UPLOAD_RATE=64KiB")
	c.expect(advice{"no_snapshot", "Wait for the first scheduled snapshot"})
	c.resolved()
	c.restorable()
}

func TestFindingBucketFails(t *testing.T) {
	aloneAndThree(t, func(t *testing.T, nodes int) {
		c := start(t, nodes, withBucket, "KAI_BACKUP_INTERVAL=1m", "KAI_BACKUP_CONTINUOUS=1s")
		c.patience *= 2
		c.kai("kai backup create")
		unblock := c.block(c.bucket())
		c.write("later", 5, 20)
		c.expect(advice{"bucket_access", "that the bucket exists and is reachable"},
			advice{"backup_errors", "Remove the cause that the error names"},
			advice{"recovery_point_stale", "Every partition needs a quorum"},
			advice{"backup_stale", "Resolve any bucket or backup error, then run"})
		unblock()
		c.run("kai backup create")
		c.resolved()
		c.restorable()
	})
}

// sharedBucket starts a node whose bucket also has the backups of a stopped cluster, whose ID it returns.
func sharedBucket(t *testing.T) (_ *cluster, otherID string) {
	c := start(t, 1, withBucket)
	c.kai("kai backup create")
	other := c.Add()
	set(c.Nodes[1:], "KAI_CLUSTER=other")
	c.up(other)
	status, err := other.Status()
	c.Check(err)
	c.stop(other)
	c.Nodes = c.Nodes[:1]
	return c, status.Cluster.ID
}

func TestFindingBucketSharedIsLeft(t *testing.T) {
	c, _ := sharedBucket(t)
	c.expect(advice{"bucket_shared", "Give each cluster its own prefix"})
	c.stop(c.Nodes...)
	set(c.Nodes, "KAI_BACKUP_URL=file://"+filepath.Join(c.Dir, "own"))
	c.launch(c.Nodes...)
	c.await("the node misses its hibernation in the new bucket", func() error {
		if !strings.Contains(c.asked.Logged(), "is not registered") {
			return os.ErrNotExist
		}
		return nil
	})
	c.run("kai backup register")
	c.ready(c.asked)
	c.run("kai backup create")
	c.resolved()
	c.restorable()
}

func TestFindingBucketSharedIsCleared(t *testing.T) {
	c, id := sharedBucket(t)
	c.expect(advice{"bucket_shared", "If the other cluster is retired"})
	c.kai(strings.TrimSuffix(c.printed("kai backup prune"), " ID") + " " + id)
	c.Check(os.RemoveAll(filepath.Join(c.bucket(), "clusters", "other")))
	c.resolved()
	c.restorable()
}

func TestFindingDrillFailed(t *testing.T) {
	aloneAndThree(t, func(t *testing.T, nodes int) {
		c := start(t, nodes, withBucket)
		c.write("bulk", 100, 1000)
		c.kai("kai backup create")
		rig.DamageRecords(t, c.bucket(), rig.NewestManifest(t, c.bucket()))
		if c.command("backup", "drill").Run() == nil {
			t.Fatal("the drill of a damaged snapshot passes")
		}
		c.expect(advice{"drill_failed", "take a new snapshot"})
		if c.command(strings.Fields(c.printed("kai backup verify"))[1:]...).Run() == nil {
			t.Fatal("the damage is not found")
		}
		c.kai("kai backup create")
		c.run("kai backup drill")
		c.resolved()
	})
}

func TestFindingDrillStale(t *testing.T) {
	c := start(t, 1, withBucket)
	c.kai("kai backup create")
	drill := c.command("backup", "drill")
	drill.Path = c.withClock(-9 * 24 * time.Hour)
	c.Check(drill.Run())
	c.expect(advice{"drill_stale", "regularly to prove"})
	c.run("kai backup drill")
	c.resolved()
}

func TestFindingRecoveryPointAhead(t *testing.T) {
	c := start(t, 1, withBucket, scheduled, "KAI_BACKUP_CONTINUOUS=1s")
	c.kai("kai backup create")
	bin := os.Getenv("KAI_E2E_BIN")
	c.Check(rig.StepClock(bin, c.asked.Proc, -time.Hour))
	c.expect(advice{"recovery_point_ahead", "Check that the clocks are right"})
	c.write("later", 5, 20)
	c.Check(rig.StepClock(bin, c.asked.Proc, 0))
	c.resolved()
}

// The snapshot that was taken under the first key must stay readable.
func TestFindingBackupKeysDiffer(t *testing.T) {
	first, second := keygen(), keygen()
	c := start(t, 3, withBucket, "KAI_BACKUP_KEY="+first)
	c.kai("kai backup create --name first")
	c.restart(c.Nodes[1:], "KAI_BACKUP_KEY="+second)
	c.expect(advice{"settings_differ", "Keep every key that"})
	c.run("kai backup keys")
	c.restart(c.Nodes, "KAI_BACKUP_KEY="+second+","+first)
	c.resolved()
	c.kai("kai backup verify first --read-data")
	c.kai("kai backup create")
	c.restorable()
}

func TestFindingPurgeWithoutSnapshot(t *testing.T) {
	aloneAndThree(t, func(t *testing.T, nodes int) {
		c := startEarlier(t, nodes, withBucket, "KAI_PURGE_AFTER=1s")
		c.awaitBacklog()
		c.passHours()
		c.expect(advice{"purge_behind", "check KAI_BACKUP_INTERVAL and KAI_BACKUP_KEY"})
		c.run("kai backup create")
		c.resolved()
	})
}

// awaitBacklog waits until a repair pass has seen the tombstones.
func (c *cluster) awaitBacklog() {
	c.T.Helper()
	c.await("tombstones wait to be purged", func() error {
		lag, err := c.asked.Metric("kai_repair_purge_lag_seconds")
		if err == nil && lag == 0 {
			return os.ErrNotExist
		}
		return err
	})
}

func TestFindingPurgeWithOldSnapshot(t *testing.T) {
	c := startEarlier(t, 1, withBucket, "KAI_PURGE_AFTER=1s")
	c.restart(c.Nodes) // with a final snapshot
	c.delete("key-1")
	c.awaitBacklog()
	c.passHours()
	c.expect(advice{"purge_behind", "set KAI_BACKUP_INTERVAL if it is 0"})
	c.run("kai backup create")
	c.resolved()
}

func TestFindingPurgeWithoutReplica(t *testing.T) {
	c := startEarlier(t, 3, "KAI_PURGE_AFTER=1s")
	c.last().Kill()
	c.delete("key-1")
	c.awaitBacklog()
	c.passHours()
	c.expect(advice{"purge_behind", "A purge needs all replicas"})
	c.launch(c.last())
	c.resolved()
}

// Snapshots succeed, but the log cannot be written.
func TestFindingPurgeWithStalledLog(t *testing.T) {
	c := startEarlier(t, 1, withBucket, "KAI_PURGE_AFTER=1s", "KAI_BACKUP_CONTINUOUS=1s", "KAI_BACKUP_INTERVAL=1m")
	log := filepath.Join(c.bucket(), "log")
	c.await("the log has begun", func() error {
		_, err := os.Stat(log)
		return err
	})
	unblock := c.block(log)
	c.delete("key-1")
	c.awaitBacklog()
	c.passHours()
	c.expect(advice{"purge_behind", "Deletions must reach the log first"})
	c.await("the upload has used up its attempts, which hours would have allowed", func() error {
		if status := c.run("kai status"); !strings.Contains(status, "not a directory") {
			return fmt.Errorf("no error in %s", status)
		}
		return nil
	})
	unblock()
	c.resolved()
}

func TestFindingPurgeDuringMove(t *testing.T) {
	c := startEarlier(t, 1, "KAI_PURGE_AFTER=1h", "KAI_PARTITIONS=1", "KAI_TRANSFER_RATE=1MiB")
	c.write("bulk", 30, 1_000_000)
	c.awaitBacklog()
	added := []*rig.Node{c.Add(), c.Add()}
	set(added, "KAI_DISCOVERY=static:"+c.asked.Gossip())
	for _, n := range added {
		n.Bin = c.asked.Bin
	}
	c.launch(added...)
	c.expect(advice{"rebalancing", "No action is needed"})
	c.passHours()
	c.expect(advice{"purge_behind", "Let the moves finish"})
	c.run("kai ring")
	c.resolved()
}

// The restore of an old snapshot is slow, and a newer snapshot has the deletion.
func TestFindingPurgeDuringRestore(t *testing.T) {
	c := startEarlier(t, 1, withBucket, "KAI_PURGE_AFTER=1s")
	c.write("bulk", 8, 1_000_000)
	c.restart(c.Nodes) // with a final snapshot
	c.write("later", 1, 20)
	c.delete("later-0")
	c.awaitBacklog()
	restore := c.command("backup", "restore", "--prefix", "bulk-")
	restore.Env = append(restore.Env, "KAI_BACKUP_DOWNLOAD_RATE=64KiB")
	c.Check(restore.Start())
	stop := sync.OnceFunc(func() {
		_ = restore.Process.Signal(os.Interrupt) // it may have finished
		_ = restore.Wait()                       // it fails if it is interrupted
	})
	t.Cleanup(stop)
	c.await("the restore has pinned its snapshot", func() error {
		if pins, _ := filepath.Glob(filepath.Join(c.bucket(), "pins", "restore*")); len(pins) == 0 {
			return os.ErrNotExist
		}
		return nil
	})
	c.passHours()
	c.kai("kai backup create")
	c.expect(advice{"purge_behind", "Let the restore finish, or stop it"})
	stop()
	c.resolved()
}
