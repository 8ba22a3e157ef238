package fleet

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"kai/node/internal/bucket/continuous"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/lifecycle/recovery"
)

var errFreedEarly = errors.New("a node would delete its old data before the loss is acknowledged")

// recoverWithoutLoss replaces the stopped machines from the bucket. The history learns of no recovery, so it requires
// every acknowledged write.
func (e *episode) recoverWithoutLoss() error {
	e.together(e.all(), 0, (*machine).destroy)()
	_, err := e.operator().SealLost(e.ctx, backupctl.SealLostOptions{Cluster: clusterName, Confirm: clusterName})
	if err != nil {
		return err
	}
	return e.awaitReady(e.launch(e.Size, time.Second)...)
}

// fillSnapshotNow writes every key, and has the nodes take a snapshot.
func (e *episode) fillSnapshotNow() error {
	e.setAll(e.all()[0])
	return e.snapshotNow()
}

func (e *episode) snapshotNow() error {
	create := backupctl.CreateOptions{URL: "s3://fleet", Wait: 5 * time.Minute}
	_, err := (&ledger{episode: e}).operator().Create(e.ctx, create)
	return err
}

// lateLog leaves a story's last writes to the stop.
func lateLog(p *Plan) {
	persistentDisks(p)
	p.BackupContinuous, p.Quiet = time.Minute, true
}

// stopInTurn stops the machines one after another, while a client writes through the last one.
func stopInTurn(e *episode) error {
	last := e.all()[e.Size-1]
	e.setAll(last)
	for _, m := range e.all() {
		e.change(last, 0, allKeys)
		m.shutDown(e.ample())
	}
	return e.recoverWithoutLoss()
}

// stopUnderLoad stops all machines at once, while a client writes without a pause.
func stopUnderLoad(e *episode) error {
	random := e.random.fork()
	writer := e.together(e.all()[:1], 0, func(m *machine) {
		for m.running() != nil && e.sleep(time.Millisecond) {
			e.changeWith(random, m, 0, allKeys)
		}
	})
	e.sleep(200 * time.Millisecond)
	e.stopAll()
	writer()
	return e.recoverWithoutLoss()
}

// stopAfterACrash stops nodes whose journals lack the writes from before their restart.
func stopAfterACrash(e *episode) error {
	e.setAll(e.all()[0])
	e.together(e.all(), 0, (*machine).powerOff)()
	e.together(e.all(), 0, func(m *machine) { m.restart(0) })()
	e.sleep(20 * time.Second)
	e.stopAll()
	return e.recoverWithoutLoss()
}

// killDuringTheFinalSnapshot has a supervisor that does not wait for the drain timeout.
func killDuringTheFinalSnapshot(e *episode) error {
	e.setAll(e.all()[0])
	err := e.withoutSnapshots(func() error {
		e.together(e.all(), 0, func(m *machine) { m.shutDown(3 * time.Second) })()
		return nil
	})
	return errors.Join(err, e.recoverWithoutLoss())
}

var orderlyStops = []struct {
	name   string
	plan   func(*Plan)
	story  func(*episode) error
	mutant string
}{
	{"in turn", lateLog, stopInTurn, "drain.FinishLog"},
	{"five nodes", func(p *Plan) { lateLog(p); fiveMachines(p) }, stopInTurn, "drain.FinishLog"},
	{"under load", lateLog, stopUnderLoad, "drain.FreezeBeforeFinish"},
	{"after a crash", lateLog, stopAfterACrash, "continuous.FinishScans"},
	{"killed", func(p *Plan) { lateLog(p); p.DrainTimeout = time.Minute }, killDuringTheFinalSnapshot,
		"drain.FinishFirst"},
}

func TestOrderlyStopFinishesTheLog(t *testing.T) {
	for _, s := range orderlyStops {
		t.Run(s.name, func(t *testing.T) { tell(t, s.plan, s.story) })
		t.Run(s.name+" without a fold", func(t *testing.T) {
			tell(t, func(p *Plan) { s.plan(p); quickLoads(p) }, func(e *episode) error {
				err := errors.Join(e.fillSnapshotNow(), s.story(e))
				if folds := e.bucket.Keys("snapshots/" + continuous.FoldedPrefix); len(folds) > 0 {
					err = errors.Join(err, fmt.Errorf("the recovery has written %s", folds[0]))
				}
				return err
			})
		})
	}
}

func TestMutantsOfOrderlyStops(t *testing.T) {
	for _, s := range orderlyStops {
		t.Run(s.name, func(t *testing.T) { catchForced(t, notLinearizable, s.plan, s.story, s.mutant) })
	}
}

func TestOrderlyStopDoesNotWaitForABucketThatHangs(t *testing.T) {
	tell(t, lateLog, func(e *episode) error {
		e.setAll(e.all()[0])
		heal, began := during(&e.outages.silent), e.now()
		e.stopAll()
		heal()
		if took := e.now() - began; took > 10*time.Second {
			return fmt.Errorf("the stop took %s", took)
		}
		e.together(e.all(), 0, func(m *machine) { m.restart(0) })()
		return nil
	})
}

func recoversWithOldData(p *Plan) {
	p.AutoRecover, p.LoadTime, p.Quiet = 90*time.Second, time.Millisecond, true
}

// keepOldDataUntilAcknowledged has an old node return after a recovery.
func keepOldDataUntilAcknowledged(e *episode) error {
	old := e.powerOffAll()
	freed := func() int {
		e.mu.Lock()
		defer e.mu.Unlock()
		return e.events[freedEvent+old[1].name]
	}
	before := freed()
	old[0].restart(0)
	if err := e.awaitAutoRecovery(0); err != nil {
		return err
	}
	e.together(old[1:], 0, func(m *machine) { m.restart(0) })()
	if err := e.awaitHealthy(); err != nil {
		return err
	}
	e.sleep(5 * time.Minute)
	if freed() > before {
		return errFreedEarly
	}
	if _, err := recovery.Acknowledge(e.ctx, e.refereeBucket.bucket, clusterName); err != nil {
		return err
	}
	return e.await("the old data may be deleted", func() string {
		if freed() == before {
			return "the node keeps it"
		}
		return ""
	})
}

func TestOldDataIsKeptUntilAcknowledged(t *testing.T) {
	tell(t, recoversWithOldData, keepOldDataUntilAcknowledged)
}

func TestMutantOfKeepingOldData(t *testing.T) {
	catchForced(t, errFreedEarly.Error(), recoversWithOldData, keepOldDataUntilAcknowledged, "member.KeepLostWrites")
}
