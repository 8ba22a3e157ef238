package refusals

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestStartBesideASilentSeed(t *testing.T) {
	s := stopped(t, 1)
	first := s.node
	s.node = s.Add()
	want := says("not starting a cluster while a seed", "remove that seed from KAI_DISCOVERY")
	s.waits(want, "KAI_DISCOVERY=static:"+first.Gossip())
	s.MustStart(first)
	s.intact()
}

func TestStartOfAWaitingNodeWithoutItsMount(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "mount")
	s := serving(t, 1, bucketIn(dir)...)
	s.run("kai backup create")
	s.node.Kill()
	s.moveAside()
	s.waits(phrases{"the bucket lists an existing cluster"})
	s.stop()
	s.Check(os.Rename(dir, dir+".share"))
	s.waits(says("was in the bucket, and is gone", "check the mount"))
	s.stop()
	s.Check(os.RemoveAll(dir))
	s.Check(os.Rename(dir+".share", dir))
	s.sealLost()
	s.intact()
}

func TestStartAfterALongAbsenceWithoutTheBucket(t *testing.T) {
	dir := t.TempDir()
	s := stopped(t, 1, bucketIn(dir, "KAI_HIBERNATE=false")...)
	unreachable := "KAI_BACKUP_URL=file://" + filepath.Join(s.node.Log, "below-a-file")
	s.startsIntact(unreachable) // it has been away only briefly
	s.node.Kill()
	s.Check(os.WriteFile(filepath.Join(s.node.Data, "handover", "served"), []byte(`"2020-01-01T00:00:00Z"`), 0o600))
	reason := s.waits(says("cannot confirm in the bucket", "on this node"), unreachable)
	s.fails("kai recover", phrases{"the node still waits"})
	_, advice, _ := strings.Cut(reason, ", run ")
	command, _, _ := strings.Cut(advice, " on this node")
	s.run(command)
	s.intact()
	s.Check(phrases{"nothing has changed"}.check(s.run(command))) // stale advice must not start a recovery
}

func TestStartOfANewcomerWithAnotherBackupKey(t *testing.T) {
	old, other := strings.Repeat("A", 43)+"=", strings.Repeat("B", 42)+"A="
	s := serving(t, 1, bucketIn(t.TempDir(), "KAI_BACKUP_KEY="+old)...)
	s.run("kai backup create")
	first := s.node
	s.node = s.Add()
	s.set("KAI_DISCOVERY=static:" + first.Gossip())
	s.waits(says("has none of the keys of the other nodes", "set NEW,OLD first"), "KAI_BACKUP_KEY="+other)
	s.stop()
	s.startsIntact("KAI_BACKUP_KEY=" + other + "," + old)
	s.run("kai settled --wait 1m")
	s.stop()
	s.startsIntact("KAI_BACKUP_KEY=" + other)
	s.fails("kai settled --wait 10s", says("this node cannot back up"))
	s.node = first // it has the right key, and must not hold up a rollback
	s.run("kai settled --wait 1m")
}
