package fleet

import (
	"testing"
	"time"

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

// onlySnapshots leaves nothing from which a damaged partition could be rebuilt, and no write that would replace a pack.
func onlySnapshots(p *Plan) { p.BackupContinuous, p.Quiet = 0, true }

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
	e.damagePartition(parent, 0)
	e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
	return e.replaceAll()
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
	t.Run("a hibernation meets damage", func(t *testing.T) { tell(t, onlySnapshots, hibernateOverDamage) })
	t.Run("keys change during a move", func(t *testing.T) { tell(t, nil, writeDuringAMove) })
}

func TestRareFaultMutants(t *testing.T) {
	t.Run("membership.Gather", func(t *testing.T) {
		catch(t, errQuorumLost.Error(), nil, loseFirstToResume, "membership.Gather")
	})
	t.Run("a hibernation reads nothing back", func(t *testing.T) {
		catch(t, "until every key is read", onlySnapshots, hibernateOverDamage, "drain.ReadBack")
	})
	t.Run("base.BaseSums", func(t *testing.T) { catch(t, "do not match", nil, writeDuringAMove, "base.BaseSums") })
}
