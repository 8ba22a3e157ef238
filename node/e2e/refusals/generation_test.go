//go:build linux

package refusals

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"kai/backup"
	"kai/node/internal/test/rig"
)

const register = "kai backup register --confirm e2e"

func (s *scene) copyBucket(dir string) string {
	s.T.Helper()
	copied := s.T.TempDir()
	s.Check(rig.CopyTree(dir, copied))
	return copied
}

// recordsIn returns the directory that has the records of the first generation.
func recordsIn(dir string) string { return filepath.Join(dir, "clusters", "e2e", "00000001") }

// fails runs a command beside s.node, which must fail with that message.
func (s *scene) fails(command string, want phrases) {
	s.T.Helper()
	output, err := s.shell(s.node, command)
	if err == nil {
		s.T.Fatal("the command succeeds")
	}
	s.Check(want.check(output))
}

func TestStartBesideARehearsal(t *testing.T) {
	dir := t.TempDir()
	s := serving(t, 1, bucketIn(dir)...)
	s.run("kai backup create")
	s.node.Kill()
	rehearsal := prepare(t, 1, bucketIn(s.copyBucket(dir))...)
	rehearsal.MustLaunch(rehearsal.node)
	rehearsal.run("kai backup seal --lost --confirm e2e --wait 0s")
	rehearsal.MustBeReady()
	s.startsIntact()
	s.write()

	// The node must be serving when it hears of the rehearsal. One that is still starting would not exit.
	before := len(s.node.Logged())
	rehearsal.node.Kill()
	rehearsal.MustLaunch(rehearsal.node, "KAI_DISCOVERY=static:"+s.node.Gossip())
	s.awaitLogged(says("has replaced its cluster; check", "only a rehearsal on a copy of the bucket"), before)
	s.run(find(t, s.node.Logged()[before:], `(kai backup register --confirm \w+)`))
	s.exits(1, says("has not replaced its cluster: start the node again on its data directory"), before)
	s.startsIntact()
}

func TestStartAfterALaterGeneration(t *testing.T) {
	dir := t.TempDir()
	s := serving(t, 1, bucketIn(dir)...)
	s.run("kai backup create")
	old := s.node
	old.Kill()
	s.node = s.Add()
	s.run("kai backup seal --lost --confirm e2e --wait 0s")
	s.startsIntact()
	s.write()
	successor := s.node
	s.Check(os.RemoveAll(recordsIn(dir)))

	s.node = old
	s.waits(says("has replaced its cluster; check", "restart this node with an empty data directory"))
	s.fails(register, says("has already ended, because the bucket holds generation", "an empty data directory"))
	s.node.Kill()
	s.moveAside()
	s.startsIntact("KAI_DISCOVERY=static:" + successor.Gossip())
}

func TestStartOnAnOlderCopyOfTheBucket(t *testing.T) {
	dir := t.TempDir()
	s := serving(t, 1, bucketIn(dir, "KAI_HIBERNATE=true")...)
	older := s.copyBucket(dir)
	s.stop()
	s.set("KAI_BACKUP_URL=file://" + older)
	s.logs(says("the latest hibernation of cluster", "run kai backup register"))
	s.run(register)
	s.intact()
	s.stop()
	s.moveAside()
	s.startsIntact()
}

func TestStartOnABucketThatIsTaken(t *testing.T) {
	taken := t.TempDir()
	other := serving(t, 1, bucketIn(taken)...)
	s := hibernated(t, t.TempDir(), 0)
	s.logs(says("is registered for cluster", "check KAI_BACKUP_URL"), "KAI_BACKUP_URL=file://"+taken)
	s.fails(register, says("the bucket belongs to another cluster of this name", "its own bucket, prefix"))
	s.node.Kill()
	s.startsIntact()
	s.stop()
	s.moveAside()
	s.startsIntact() // as the second generation
	s.stop()

	want := says("is not registered; ", "if the cluster is to use this bucket from now on, run kai backup register")
	s.logs(want, "KAI_BACKUP_URL=file://"+taken)
	s.fails(register, says("has not ended in this bucket: use another prefix"))
	s.node.Kill()
	s.logs(want, "KAI_BACKUP_URL=file://"+t.TempDir())
	s.run(register)
	s.intact()
	other.intact()
}

func TestStartDuringAResumeWithoutTheRecords(t *testing.T) {
	dir := t.TempDir()
	s := hibernated(t, dir, 8)
	s.moveAside()
	s.waits(says("is loading snapshot"), slowLoad)
	s.node.Kill()
	records, aside := filepath.Join(dir, "clusters"), filepath.Join(t.TempDir(), "clusters")
	s.Check(os.Rename(records, aside))
	s.waits(says("the bucket has no record of generation", "restore the bucket's clusters/ directory"))
	s.Check(rig.CopyTree(aside, records))
	s.intact()
}

func TestStartOnAnInvalidRegistration(t *testing.T) {
	dir := t.TempDir()
	s := hibernated(t, dir, 0)
	s.moveAside()
	path := filepath.Join(recordsIn(dir), "FOUNDED")
	sound := read(t, path)
	s.Check(os.Remove(path))
	raw, err := backup.OpenDir(dir, false)
	s.Check(err)
	_, err = backup.Found(t.Context(), &backup.Bucket{Bucket: raw}, backup.Founded{
		Name: "e2e", Generation: 1, Cluster: find(t, sound, `"cluster": ?"(\w+)"`), Founding: json.RawMessage("{}"),
	})
	s.Check(errors.Join(err, raw.Close()))
	reason := s.waits(says("registration of generation", "is invalid: ", "restore its FOUNDED object"))
	s.Check(says("but describes generation").check(reason))
	rig.ReplaceFile(t, path, sound)
	s.intact()
}

// With backups in the bucket, the node would give the advice of TestStartWithoutTheRegistration.
func TestStartWithOnlyTheRecordOfAHibernation(t *testing.T) {
	dir, left := t.TempDir(), t.TempDir()
	s := hibernated(t, dir, 0)
	s.Check(errors.Join(os.MkdirAll(recordsIn(left), 0o750), rig.CopyTree(recordsIn(dir), recordsIn(left)),
		os.Remove(filepath.Join(recordsIn(left), "FOUNDED"))))
	s.set("KAI_BACKUP_URL=file://" + left)
	disk := s.moveAside()
	reason := s.waits(says("or run kai backup register on one of its nodes"))
	s.Check(says("it has no registration").check(reason))
	s.stop()
	s.putBack(disk)
	s.logs(says("is not registered; "))
	s.run(register)
	s.intact()
}
