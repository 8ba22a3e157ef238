package fleet

import (
	"errors"
	"slices"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/load"
	"kai/node/internal/cli/backupctl"
)

// Random plans show the faults of these stories only under few schedules.

// loseFirstToResume starts one machine well before the others, and loses it as soon as it is ready.
func loseFirstToResume(e *episode) error {
	e.setAll(e.all()[0])
	e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
	first := e.launch(1, 0)[0]
	for range e.size - 1 {
		e.newMachine().start(20 * time.Second)
	}
	if err := e.awaitReady(first); err != nil {
		return err
	}
	first.lose()
	e.launch(1, time.Second)
	return nil
}

// loseReplacementAfterOutage loses a replacement as soon as it is ready. It has taken its replicas from a machine that
// left, and not from the lost one. The other two are then down for a while, so no node can add a replica.
func loseReplacementAfterOutage(e *episode) error {
	launchIn := func(zone string) *machine {
		m := e.newMachine()
		m.zone = zone
		m.start(time.Second)
		return m
	}
	first := e.all()
	e.setAll(first[0])
	first[2].lose()
	survivors := []*machine{first[0], launchIn(first[0].zone)}
	replacement := launchIn(first[1].zone)
	e.sleep(20 * time.Second)
	first[1].terminate(e.ample())
	for _, m := range survivors {
		m.powerOff()
		m.start(20 * time.Second)
	}
	if err := e.awaitReady(replacement); err != nil {
		return err
	}
	replacement.lose()
	e.launch(1, time.Second)
	return nil
}

func lateReplacement(p *Plan) { p.ReplaceAfter = 2 * time.Minute }

// onlySnapshots leaves nothing from which a damaged partition could be rebuilt, and no write that would replace a pack.
func onlySnapshots(p *Plan) { p.BackupContinuous, p.Quiet = 0, true }

// damageRecords changes a byte that makes partition 0 unreadable. It spares the tables, because every later snapshot
// checks those, and at least one other partition, without which no node would become ready.
func (e *episode) damageRecords(m *backup.Manifest) (repair func(), err error) {
	const stride = 16 // less than any frame
	for _, pack := range m.Entries[0].Packs {
		id := pack.ID.String()
		for offset := int64(0); offset < pack.Size; offset += stride {
			if inTable(m, pack.ID, offset) {
				continue
			}
			repair = e.bucket.Damage("packs/"+id[:2]+"/"+id+".kp", (float64(offset)+0.5)/float64(pack.Size))
			readable := func(entry backup.Entry) bool { return e.canRead(m, entry.Partition) }
			if !e.canRead(m, 0) && slices.ContainsFunc(m.Entries, readable) {
				return repair, nil
			}
			repair()
		}
	}
	return nil, errors.New("the story needs records of partition 0 in a frame that not all partitions share")
}

// inTable reports whether a byte of a pack belongs to one of the snapshot's tables.
func inTable(m *backup.Manifest, pack backup.PackID, offset int64) bool {
	contains := func(r backup.Ref) bool { return r.Pack == pack && r.Offset <= offset && offset < r.Offset+r.Length }
	return slices.ContainsFunc(m.Entries, func(entry backup.Entry) bool {
		return contains(entry.Table) || slices.ContainsFunc(entry.Bases, contains)
	})
}

// hibernateOverDamage damages a pack that the final snapshot would reuse. Its records must be uploaded again.
func hibernateOverDamage(e *episode) error {
	e.setAll(e.all()[0])
	create := backupctl.CreateOptions{Name: "parent", URL: "s3://fleet", Wait: 5 * time.Minute}
	if _, err := (&ledger{episode: e}).operator().Create(e.ctx, create); err != nil {
		return err
	}
	parent, err := backupctl.Controller{Bucket: e.refereeBucket.bucket}.Find(e.ctx, create.Name)
	if err != nil {
		return err
	}
	if _, err := e.damageRecords(parent); err != nil {
		return err
	}
	e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
	return e.replaceAll()
}

// resumeOverDamage damages one partition of a hibernation. New machines must become ready before the pack is put back.
func resumeOverDamage(e *episode) error {
	e.setAll(e.all()[0])
	e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
	final, err := backupctl.Controller{Bucket: e.refereeBucket.bucket}.Find(e.ctx, "")
	if err != nil {
		return err
	}
	putBack, err := e.damageRecords(final)
	if err != nil {
		return err
	}
	defer putBack()
	return e.awaitReady(e.launch(e.size, time.Second)...)
}

// writeDuringAMove overwrites keys all the time while a new machine receives them in files.
func writeDuringAMove(e *episode) error {
	e.setAll(e.all()[0])
	m := e.launch(1, 0)[0]
	stop := e.startClient(5*time.Millisecond, func(c *client) { c.set(keyName(c.random.IntN(allKeys)), 0) })
	defer stop()
	e.all()[0].terminate(e.ample())
	return e.awaitReady(m)
}

// loseQuorumAfterDamage loses two machines while the newest snapshot still lacks a partition that was loaded late.
func loseQuorumAfterDamage(e *episode) error {
	bucket := backupctl.Controller{Bucket: e.refereeBucket.bucket}
	e.setAll(e.all()[0])
	e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
	final, err := bucket.Find(e.ctx, "")
	if err != nil {
		return err
	}
	putBack := e.damagePartition(final, 0)
	e.launch(e.size, time.Second)
	err = e.await("a snapshot lacks the damaged partition", func() string {
		if m, err := bucket.Find(e.ctx, ""); err != nil || m.Entries[0].Unavailable == "" {
			return "there is none"
		}
		return ""
	})
	if err != nil {
		return err
	}
	allowSnapshots := during(&e.outages.noParts)
	putBack()
	e.sleep(2 * time.Minute)
	e.together(e.all()[1:], 0, (*machine).lose)()
	allowSnapshots()
	e.launch(2, time.Second)
	return e.recover()
}

func TestRareFaults(t *testing.T) {
	t.Run("a quorum is lost after damage", func(t *testing.T) { tell(t, onlySnapshots, loseQuorumAfterDamage) })
	t.Run("the first node to resume is lost", func(t *testing.T) { tell(t, nil, loseFirstToResume) })
	t.Run("a replacement is briefly alone", func(t *testing.T) { tell(t, lateReplacement, loseReplacementAfterOutage) })
	t.Run("a hibernation meets damage", func(t *testing.T) { tell(t, onlySnapshots, hibernateOverDamage) })
	t.Run("a resume meets damage", func(t *testing.T) { tell(t, onlySnapshots, resumeOverDamage) })
	t.Run("keys change during a move", func(t *testing.T) { tell(t, nil, writeDuringAMove) })
}

func TestRareFaultMutants(t *testing.T) {
	t.Run("membership.Gather", func(t *testing.T) {
		catch(t, errQuorumLost.Error(), nil, loseFirstToResume, "membership.Gather")
	})
	t.Run("topology.CensusQuorum", func(t *testing.T) {
		catchForced(t, errQuorumLost.Error(), lateReplacement, loseReplacementAfterOutage, "topology.CensusQuorum")
	})
	t.Run("a hibernation reads nothing back", func(t *testing.T) {
		catchForced(t, "until every key is read", onlySnapshots, hibernateOverDamage, "drain.ReadBack")
	})
	t.Run("a damaged pack fails the load", func(t *testing.T) {
		withoutQuarantine := func(p *Plan) {
			onlySnapshots(p)
			p.Tune = tune(func(o *load.Options) { o.Quarantine = nil })
		}
		catchForced(t, "cannot load snapshot", withoutQuarantine, resumeOverDamage)
	})
	t.Run("base.BaseSums", func(t *testing.T) { catch(t, "do not match", nil, writeDuringAMove, "base.BaseSums") })
}
