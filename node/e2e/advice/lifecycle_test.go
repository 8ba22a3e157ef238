//go:build linux && (amd64 || arm64)

package advice

import (
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/test/rig"
)

func TestFindingNotBootstrapped(t *testing.T) {
	c := prepare(t, 3)
	c.Configure(3)
	c.launch(c.Nodes[:2]...)
	c.expect(advice{"not_bootstrapped", "Start KAI_BOOTSTRAP_EXPECT nodes"})
	c.launch(c.last())
	c.resolved()
}

// The volume of a single node is not mounted.
func TestFindingNotBootstrappedAlone(t *testing.T) {
	c := start(t, 1, "KAI_REQUIRE_DATA=false")
	n, volume := c.asked, c.asked.Data
	c.stop(n)
	n.Data = filepath.Join(c.Dir, "empty")
	set(c.Nodes, "KAI_REQUIRE_DATA=true")
	c.launch(n)
	c.expect(advice{"not_bootstrapped", "shows what else this node waits for"})
	c.mustContain(c.run("kai status"), "KAI_DATA_DIR")
	n.Data = volume
	c.restart(c.Nodes)
	c.resolved()
}

func TestFindingCannotJoin(t *testing.T) {
	c := start(t, 1, withBucket)
	added := c.add(2, "KAI_BACKUP_URL=file://"+c.file("not-a-directory", "")+"/bucket")
	c.asked = added[0]
	c.expect(advice{"cannot_join", "Correct KAI_BACKUP_URL"})
	c.mustContain(c.asked.Logged(), "not a directory")
	c.stop(added...)
	set(added, "KAI_BACKUP_URL=file://"+c.bucket())
	c.launch(added...)
	c.resolved()
}

func TestFindingWaitForTheBucket(t *testing.T) {
	c := start(t, 1, withBucket)
	c.stop(c.Nodes...)
	set(c.Nodes, "KAI_BACKUP_URL=file://"+c.file("not-a-directory", "")+"/bucket")
	c.launch(c.Nodes...)
	c.expect(advice{"loading", "Only if no other cluster has replaced this one"})
	c.mustContain(c.kai("kai recover --confirm e2e --without-bucket"), "will serve without its bucket")
	c.kai("kai healthcheck --wait 1m")
	c.Nodes[0].Kill() // a stop would wait for the bucket
	set(c.Nodes, "KAI_BACKUP_URL=file://"+c.bucket())
	c.launch(c.Nodes...)
	c.resolved()
}

func TestFindingSocketLost(t *testing.T) {
	c := start(t, 1)
	dir := filepath.Join(c.Dir, "run")
	c.Check(os.Mkdir(dir, 0o700))
	c.restart(c.Nodes, "KAI_LISTEN="+c.asked.Client()+",unix:"+filepath.Join(dir, "kai.sock"))
	c.Check(os.RemoveAll(dir))
	c.expect(advice{"socket_lost", "Make the path available again"})
	c.Check(os.Mkdir(dir, 0o700))
	c.resolved()
}

// The next generation loads slowly enough to be seen doing so.
func TestFindingEndedAndLoading(t *testing.T) {
	aloneAndThree(t, func(t *testing.T, nodes int) {
		c := start(t, nodes, withBucket)
		// The download limit delays only the second of two large packs.
		c.write("bulk", 8, 100_000)
		c.kai("kai backup create")
		c.write("later", 8, 100_000)
		c.kai("kai backup seal --confirm e2e")
		c.expect(advice{"ended", "Nodes with empty data directories start the next generation"})
		c.stop(c.Nodes...)
		c.destroy(c.Nodes...)
		set(c.Nodes, "KAI_BACKUP_DOWNLOAD_RATE=64KiB")
		c.launch(c.Nodes...)
		c.expect(advice{"loading", "Wait for the load to finish"})
		c.resolved()
	})
}

func TestFindingHibernating(t *testing.T) {
	c := start(t, 3, withBucket, "KAI_HIBERNATE=true")
	for _, empty := range []bool{false, true} {
		c.stop(c.Nodes[1:]...)
		c.expect(advice{"hibernating", "Start the stopped nodes again, or start empty ones"})
		if empty {
			c.destroy(c.Nodes[1:]...)
		}
		c.launch(c.Nodes[1:]...)
		c.resolved()
		c.write("later", 5, 20)
	}
}

// The nodes are left as by a kai backup seal that was killed.
func TestFindingSealed(t *testing.T) {
	aloneAndThree(t, func(t *testing.T, nodes int) {
		c := start(t, nodes, withBucket)
		status, err := c.asked.Status()
		c.Check(err)
		for _, state := range []string{"quiet", "sealed"} {
			for _, n := range c.Nodes {
				c.Check(n.CallAdmin(http.MethodPost, "/api/seal?cluster="+status.Cluster.ID+"&state="+state, nil))
			}
		}
		c.expect(advice{"sealed", "or resume writes with"})
		c.run("kai backup seal --undo")
		c.resolved()
	})
}

func TestFindingClusterLostWithDisks(t *testing.T) {
	aloneAndThree(t, func(t *testing.T, nodes int) {
		c := start(t, nodes, withBucket)
		c.kai("kai backup create")
		c.write("only-on-disks", 5, 20)
		for _, n := range c.Nodes {
			n.Kill()
		}
		c.asked = c.add(1)[0]
		c.expect(advice{"cluster_lost", "If their disks are intact, start them"})
		c.launch(c.Nodes[:nodes]...)
		if nodes == 1 {
			c.add(1) // two nodes would lack a replica
		}
		c.resolved()
	})
}

func TestFindingClusterLostWithoutDisks(t *testing.T) {
	c := start(t, 1, withBucket)
	c.kai("kai backup create")
	c.destroy(c.Nodes...)
	c.launch(c.Nodes...)
	c.sealLost()
	c.resolved()
}

// sealLost runs the command that doctor prints on an empty node whose cluster is lost.
func (c *cluster) sealLost() {
	c.T.Helper()
	f := c.expect(advice{"cluster_lost", "Otherwise see docs/disaster-recovery.md"})
	c.kai(regexp.MustCompile(`kai backup seal --lost --confirm \S+`).FindString(f.Summary))
}

func TestFindingPossibleLossAlone(t *testing.T) {
	c := start(t, 1, withBucket, scheduled, "KAI_BACKUP_CONTINUOUS=1s", "KAI_AUTO_RECOVER=90s")
	c.patience *= 2
	c.kai("kai backup create")
	c.destroy(c.Nodes...)
	c.launch(c.Nodes...)
	c.expect(advice{"possible_loss", "Check or repeat the application's writes"})
	c.run("kai backup acknowledge")
	c.resolved()
}

// The survivor uploads its last writes slowly enough to be seen doing so.
func TestFindingUnattendedRecovery(t *testing.T) {
	c := start(t, 3, withBucket, "KAI_BACKUP_CONTINUOUS=20s", "KAI_AUTO_RECOVER=90s", "KAI_REPLACE_AFTER=30s",
		scheduled, "KAI_BACKUP_UPLOAD_RATE=64KiB")
	c.patience *= 2
	c.kai("kai backup create")
	logged := time.Now().Add(5 * time.Second) // an earlier recovery point may be the snapshot's
	c.await("the log has a recovery point", func() error {
		status, err := console.Client{Addr: c.asked.Admin(), HTTP: http.DefaultClient}.Status(t.Context())
		if err == nil && (status.Backup.RecoveryPoint == nil || status.Backup.RecoveryPoint.Before(logged)) {
			return os.ErrNotExist
		}
		return err
	})
	c.destroy(c.Nodes[2]) // every write now needs the survivor
	c.write("bulk", 32, 100_000)
	c.destroy(c.Nodes[1])
	c.launch(c.Nodes[1:]...)
	c.expect(advice{"cluster_lost", "Keep the nodes running"})
	c.expect(advice{"possible_loss", "old nodes keep their data in superseded/"})
	c.await("the survivor has set its data aside", func() error {
		// The exit code says that two replicas are missing.
		out, _ := c.command("export", "--from", filepath.Join(c.asked.Data, "superseded")).Output()
		if !strings.Contains(string(out), c.data["bulk-31"]) {
			return os.ErrNotExist
		}
		return nil
	})
	c.run("kai backup acknowledge")
	c.resolved()
}

// hibernateLarge leaves a snapshot that is large enough to be served while it loads.
func hibernateLarge(t *testing.T) *cluster {
	c := start(t, 1, withBucket, scheduled, "KAI_BACKUP_CONTINUOUS=1s", "KAI_HIBERNATE=true")
	c.write("bulk", 60, 1_000_000)
	c.stop(c.Nodes...)
	c.destroy(c.Nodes...)
	set(c.Nodes, "KAI_BACKUP_DOWNLOAD_RATE=2MiB")
	return c
}

func TestFindingLoadWithoutBucket(t *testing.T) {
	c := hibernateLarge(t)
	c.launch(c.Nodes...)
	c.expect(advice{"snapshot_loading", "Nothing needs to be done"})
	unblock := c.block(c.bucket())
	c.expect(advice{"partitions_not_loaded", "Check the bucket and this node's access"})
	unblock()
	c.resolved()
}

func TestFindingLoadWithoutSpace(t *testing.T) {
	rig.NeedsRoot(t, "mount a small disk")
	c := hibernateLarge(t)
	rig.SmallDisk(t, c.asked, roomy)
	c.launch(c.Nodes...)
	c.expect(advice{"snapshot_loading", "Nothing needs to be done"})
	c.resize(c.asked, cramped)
	c.expect(advice{"partitions_not_loaded", "Free some disk space"})
	c.resize(c.asked, roomy)
	c.resolved()
}

func TestFindingDamagedSnapshot(t *testing.T) {
	aloneAndThree(t, func(t *testing.T, nodes int) {
		c := start(t, nodes, withBucket, "KAI_HIBERNATE=true")
		c.write("bulk", 1000, 1000)
		c.stop(c.Nodes...)
		rig.DamageRecords(t, c.bucket(), rig.NewestManifest(t, c.bucket()))
		old := filepath.Join(c.Dir, "old")
		c.Check(os.Rename(c.asked.Data, old))
		c.destroy(c.Nodes...)
		c.launch(c.Nodes...)
		c.expect(advice{"partitions_not_loaded", "Put the damaged pack back"})
		c.run("kai backup salvage", "DIR", old)
		c.resolved()
	})
}
