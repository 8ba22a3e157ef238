package fleet

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/test/fleet/simbucket"
)

// These stories are about the work of an idle stop, and what a waiting client takes away from it.

// writeAndSnapshot writes all keys and takes a snapshot, whose packs the next one reuses.
func (e *episode) writeAndSnapshot() (*backup.Manifest, error) {
	e.setAll(e.all()[0])
	create := backupctl.CreateOptions{Name: "parent", URL: "s3://fleet", Wait: 5 * time.Minute}
	if _, err := (&ledger{episode: e}).operator().Create(e.ctx, create); err != nil {
		return nil, err
	}
	return backupctl.Controller{Bucket: e.refereeBucket.bucket}.Find(e.ctx, create.Name)
}

// awaitIdleStop returns the only machine once its node has begun to stop.
func (e *episode) awaitIdleStop() *machine {
	m := e.all()[0]
	for p := m.running(); !p.Drain.Stopping() && e.sleep(5*time.Millisecond); {
	}
	return m
}

func TestIdleStopDoesNotReadRecentPacks(t *testing.T) {
	for name, plan := range map[string]func(*Plan){"hibernation": idlePlan, "own disk": idleWithoutHibernation} {
		t.Run(name, func(t *testing.T) {
			tell(t, plan, func(e *episode) error {
				if err := e.writeColdKeys(); err != nil {
					return err
				}
				if _, err := e.writeAndSnapshot(); err != nil {
					return err
				}
				e.awaitIdleStop()
				_, _, before := e.bucket.Usage()
				if err := e.awaitIdleExit(); err != nil {
					return err
				}
				if _, _, after := e.bucket.Usage(); after-before > coldKeys*coldBytes/2 {
					return fmt.Errorf("the stop has read %d bytes, although nothing has changed", after-before)
				}
				return e.wakeOnItsDisk()
			})
		})
	}
}

// allPacksDue makes the scrub period shorter than the time until an idle stop.
func allPacksDue(p *Plan) {
	idlePlan(p)
	p.Tune = tune(func(o *archive.Options) { o.ScrubPeriod = idleStop / 10 })
}

// idleStopOverDamage lets a client connect just after the stop has found a damaged pack.
func idleStopOverDamage(e *episode) error {
	if err := e.writeColdKeys(); err != nil { // so that the damage hits records: every snapshot checks the tables
		return err
	}
	parent, err := e.writeAndSnapshot()
	if err != nil {
		return err
	}
	e.damagePartition(parent, 0)
	m := e.awaitIdleStop()
	m.outages.chosen.Store(new(func(r simbucket.Request) simbucket.Fault {
		if r.Op == simbucket.Write && strings.HasPrefix(r.Key, "damaged/") {
			m.clientWaits.Store(true)
		}
		return simbucket.None
	}))
	if err := e.awaitSleep(); err != nil {
		return err
	}
	if strings.Count(e.journal.String(), idleStopLine) != 1 || !m.clientWaits.Load() {
		return errors.New("the first stop has not repaired the damage")
	}
	return nil
}

func allPacksDueWithoutALog(p *Plan) {
	allPacksDue(p)
	p.BackupContinuous = 0
}

func TestIdleStopRepairsADuePack(t *testing.T) {
	t.Run("with a log", func(t *testing.T) { tell(t, allPacksDue, idleStopOverDamage) })
	t.Run("without a log", func(t *testing.T) { tell(t, allPacksDueWithoutALog, idleStopOverDamage) })
}

func TestIdleReadBackMutant(t *testing.T) {
	catch(t, "until every key is read", allPacksDueWithoutALog, idleStopOverDamage, "drain.ReadBackDue")
}

// awaitedStop stalls the snapshot of an idle stop, lets a client wait, and reports whether the node has
// exited soon after.
func (e *episode) awaitedStop() (exited bool) {
	e.setAll(e.all()[0])
	m := e.awaitIdleStop()
	defer during(&e.outages.noParts)()
	e.sleep(10 * time.Second)
	m.clientWaits.Store(true)
	e.sleep(2 * time.Second)
	return m.exited()
}

var errClientKeptWaiting = errors.New("the stop keeps a client waiting for optional work")

func TestWaitingClientEndsASnapshotThatFollowsATail(t *testing.T) {
	tell(t, idlePlan, func(e *episode) error {
		if !e.awaitedStop() {
			return errClientKeptWaiting
		}
		if name := e.hibernatedWith(); !backup.IsTail(name) {
			return fmt.Errorf("the story needs a hibernation from the log, but has %q", name)
		}
		return e.awaitSleep()
	})
}

func TestWaitingClientEndsASnapshotWithoutHibernation(t *testing.T) {
	tell(t, idleWithoutHibernation, func(e *episode) error {
		if !e.awaitedStop() {
			return errClientKeptWaiting
		}
		return e.wakeOnItsDisk()
	})
}

func TestWaitingClientDoesNotEndTheOnlySnapshot(t *testing.T) {
	tell(t, func(p *Plan) { idlePlan(p); p.BackupContinuous = 0 }, func(e *episode) error {
		if e.awaitedStop() {
			return errors.New("the node has exited without a snapshot")
		}
		if err := e.awaitSleep(); err != nil {
			return err
		}
		if strings.Count(e.journal.String(), idleStopLine) != 1 {
			return errors.New("the first stop has not hibernated")
		}
		return nil
	})
}
