//go:build linux

package refusals

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

func bucketIn(dir string, more ...string) []string {
	return append([]string{"KAI_BACKUP_URL=file://" + dir, "KAI_BACKUP_INTERVAL=0"}, more...)
}

// withoutBucket are the settings of a start whose environment has lost the bucket.
var withoutBucket = []string{"KAI_BACKUP_URL=", "KAI_HIBERNATE=", "KAI_BACKUP_CONTINUOUS="}

const slowLoad = "KAI_BACKUP_DOWNLOAD_RATE=64KiB"

// sealLost starts the empty s.node beside the bucket of its lost cluster, and runs the command that it names.
func (s *scene) sealLost() {
	s.T.Helper()
	reason := s.waits(says("the bucket lists an existing cluster", "--confirm"))
	s.run(find(s.T, reason, `(kai backup seal --lost --confirm \w+)`) + " --wait 0s")
	s.MustBeReady()
}

func TestStartBesideTheBucketOfAnotherCluster(t *testing.T) {
	s := serving(t, 1, bucketIn(t.TempDir())...)
	first := s.node
	s.node = s.Add()
	waits := func() {
		t.Helper()
		s.node.Kill()
		s.Check(os.RemoveAll(s.node.Data))
		s.waits(says("the bucket lists an existing cluster", "correct KAI_DISCOVERY", "a KAI_CLUSTER of its own"))
		s.stop()
	}
	waits()
	s.MustLaunch(s.node, "KAI_CLUSTER=separate")
	s.MustBeReady()
	waits()
	s.startsIntact("KAI_DISCOVERY=static:" + first.Gossip())
}

func TestStartAfterTheLossOfAllDisks(t *testing.T) {
	s := serving(t, 1, bucketIn(t.TempDir())...)
	s.run("kai backup create")
	s.node.Kill()
	s.moveAside()
	s.sealLost()
	s.intact()
}

func TestStartWithoutTheRegistration(t *testing.T) {
	dir := t.TempDir()
	s := serving(t, 1, bucketIn(dir)...)
	s.run("kai backup create")
	loseAll := func() (reason, disk string) {
		t.Helper()
		s.node.Kill()
		disk = s.moveAside()
		s.Check(os.RemoveAll(filepath.Join(dir, "clusters")))
		return s.waits(says("but not its registration")), disk
	}
	reason, disk := loseAll()
	s.stop()
	s.putBack(disk)
	s.startsIntact()
	s.run(find(t, reason, `(kai backup register --confirm \w+)`))
	s.write()
	s.run("kai backup create")

	reason, _ = loseAll()
	s.run(find(t, reason, `(kai backup seal --lost --confirm \w+)`) + " --wait 0s")
	s.intact()
}

func TestStartOfANewcomerWithAnotherBucket(t *testing.T) {
	dir := t.TempDir()
	s := serving(t, 1, bucketIn(dir)...)
	s.run("kai backup create")
	first := s.node
	s.node = s.Add()
	s.set("KAI_DISCOVERY=static:" + first.Gossip())
	s.waits(says("does not join while it cannot reach its KAI_BACKUP_URL", "differs from that of node"),
		"KAI_BACKUP_URL=file://"+filepath.Join(first.Log, "below-a-file"))
	first.Pause()
	s.awaitReason(says("and no member answers"))
	first.Resume()
	s.awaitReason(says("differs from that of node")) // a node that seems to be the last would have to keep its disk
	s.stop()
	s.startsIntact()
}

// A group abandons a node that blames its own settings. Those are not to blame if the members wait for the same bucket.
func TestStartOfANewcomerWhileMembersWaitForTheBucket(t *testing.T) {
	mount := t.TempDir()
	s := stopped(t, 1, "KAI_BACKUP_URL=file://"+filepath.Join(mount, "bucket"), "KAI_BACKUP_CONTINUOUS=1s",
		"KAI_AUTO_RECOVER=1h", "KAI_HIBERNATE=false")
	s.Check(errors.Join(os.Rename(mount, mount+".away"), os.WriteFile(mount, nil, 0o600)))
	s.waits(says("--without-bucket"))
	first := s.node
	s.node = s.Add()
	s.set("KAI_DISCOVERY=static:" + first.Gossip())
	s.waits(says("does not join", "differs from that of node"), "KAI_BACKUP_URL=file://"+filepath.Join(mount, "other"))
	s.stop()
	s.moveAside()

	before := len(s.node.Logged())
	s.logs(says("data path open"))
	if log := s.node.Logged()[before:]; strings.Contains(log, "does not join") {
		t.Errorf("the node blames its settings:\n%s", log)
	}
	s.Check(errors.Join(os.Remove(mount), os.Rename(mount+".away", mount)))
	s.intact()
}

// hibernated returns a single node that has hibernated, with that many incompressible values of 512 KiB.
func hibernated(t *testing.T, dir string, ballast int, env ...string) *scene {
	s := serving(t, 1, bucketIn(dir, env...)...)
	s.addBallast(ballast)
	s.stop()
	return s
}

func TestStartOfAHibernatedNodeWithoutItsBucket(t *testing.T) {
	dir := t.TempDir()
	s := hibernated(t, dir, 0)
	s.waits(says("has hibernated and cannot resume without its bucket; set KAI_BACKUP_URL"), withoutBucket...)
	s.node.Kill()

	s.logs(says("the bucket lacks what this node's disk knows", "check KAI_BACKUP_URL and its mount"),
		"KAI_BACKUP_URL=file://"+t.TempDir())
	s.node.Kill()
	s.startsIntact()
}

func TestStartOfAHibernatedNodeWhoseBucketFails(t *testing.T) {
	s := hibernated(t, t.TempDir(), 0)
	env := s.node.Env
	reason := s.waits(says("needs its bucket to rule out that other nodes have resumed", "repair the bucket"),
		"KAI_BACKUP_URL=file://"+filepath.Join(s.node.Log, "below-a-file"))
	s.fails("kai recover", phrases{"the node still waits"})
	s.run(strings.Replace(find(t, reason, `(kai recover --confirm NAME --without-bucket)`), "NAME", "e2e", 1))
	s.intact()
	s.write()
	s.node.Kill()
	s.node.Env = env
	s.startsIntact()
	s.stop()
	s.moveAside()
	s.startsIntact()
}

func TestStartDuringAResumeWithoutTheBucket(t *testing.T) {
	s := hibernated(t, t.TempDir(), 8)
	s.moveAside()
	s.MustLaunch(s.node, slowLoad)
	rig.Eventually(t, rig.Slow, "the node resumes", func() error {
		state, err := os.ReadFile(s.path("founding.json"))
		return errors.Join(err, says(`"founded": "provisional"`, `"founded": {`).check(string(state)))
	})
	s.node.Kill()
	s.refuses(1, says("cannot continue without its bucket", "set KAI_BACKUP_URL"), withoutBucket...)
	s.startsIntact()
}

func TestStartDuringALoadWithoutTheLog(t *testing.T) {
	// A node serves during its load only if that has at least 32 MiB.
	s := hibernated(t, t.TempDir(), 72, "KAI_BACKUP_CONTINUOUS=1s", "KAI_BACKUP_INTERVAL=1h")
	s.moveAside()
	s.MustLaunch(s.node, slowLoad)
	s.MustBeReady()
	s.write()
	s.node.Kill()
	want := says("has not finished loading snapshot", "keep KAI_BACKUP_URL and KAI_BACKUP_CONTINUOUS set")
	s.refuses(1, want, withoutBucket...)
	s.refuses(1, want, "KAI_BACKUP_CONTINUOUS=0")
	s.startsIntact()
}

func TestStartOnADamagedSnapshotWithoutTheBucket(t *testing.T) {
	dir := t.TempDir()
	s := hibernated(t, dir, 2)
	rig.DamageRecords(t, dir, rig.NewestManifest(t, dir))
	disk := s.moveAside()
	s.MustLaunch(s.node)
	salvage := func() (command string) {
		rig.Eventually(t, rig.Slow, "the node serves the other partitions", func() error {
			ready, reason := s.node.Readyz()
			if err := says("Put the damaged pack back", "kai backup salvage").check(reason); err != nil || !ready {
				return errors.New(reason)
			}
			command = find(t, reason, `(kai backup salvage [\w.@-]*\w)`)
			return nil
		})
		return command
	}
	salvage()
	s.node.Kill()
	s.refuses(1, says("has yet to load", "set KAI_BACKUP_URL"), withoutBucket...)
	s.MustLaunch(s.node)
	s.run(salvage() + " --from " + disk)
	rig.Eventually(t, rig.Slow, "the node has loaded all partitions", s.Serves)
	s.intact()
}
