package fleet

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"kai/node/internal/test/fleet/simbucket"
)

// These stories stop and restart a cluster that hibernates, with a bucket that works and with one that does not.

var (
	errStillOffered = errors.New("the bucket still offers the hibernation to empty nodes")
	errRestartWaits = errors.New("the restart waits for the bucket")
)

// withoutDrainTimeout is how the Helm chart runs nodes that have a bucket.
func withoutDrainTimeout(size int) func(*Plan) {
	return func(p *Plan) {
		wakePlan(size)(p)
		p.Replicas, p.DrainTimeout, p.ReplaceAfter = min(size, 3), 0, time.Hour
	}
}

// stopTakes stops the machines up to spread apart, and fails if that takes longer than limit.
func (e *episode) stopTakes(limit, spread time.Duration, machines ...*machine) error {
	began := e.now()
	e.together(machines, spread, func(m *machine) { m.shutDown(2 * time.Minute) })()
	if took := e.now() - began; took > limit {
		return fmt.Errorf("the stop took %s", took)
	}
	return nil
}

// comesBackFromZero requires that every node has exited with 0, and that empty nodes find every write.
func (e *episode) comesBackFromZero() error {
	for _, m := range e.all() {
		if m.keepsDisk.Load() {
			return fmt.Errorf("%w: %s has exited with 1", errNotResumable, m)
		}
	}
	return e.replaceAll()
}

func scaleToZeroTogether(e *episode) error {
	e.writeToTheLog()
	e.setAll(e.all()[0])
	return errors.Join(e.stopTakes(10*time.Second, time.Second, e.all()...), e.comesBackFromZero())
}

func scaleToZeroInTurn(e *episode) error {
	e.writeToTheLog()
	e.setAll(e.all()[0])
	for _, m := range e.all() {
		m.shutDown(2 * time.Minute)
	}
	return e.comesBackFromZero()
}

func TestScaleToZeroWithoutADrainTimeout(t *testing.T) {
	for _, size := range []int{1, 3, 5} {
		t.Run(fmt.Sprint(size, " together"), func(t *testing.T) {
			tell(t, withoutDrainTimeout(size), scaleToZeroTogether)
		})
	}
	for _, size := range []int{3, 5} {
		t.Run(fmt.Sprint(size, " in turn"), func(t *testing.T) {
			tell(t, withoutDrainTimeout(size), scaleToZeroInTurn)
		})
	}
	t.Run("without a log", func(t *testing.T) {
		tell(t, func(p *Plan) { withoutDrainTimeout(3)(p); p.BackupContinuous = 0 }, scaleToZeroTogether)
	})
}

func TestRollingRestartWithoutADrainTimeoutWaitsForNothing(t *testing.T) {
	tell(t, withoutDrainTimeout(5), func(e *episode) error {
		e.writeToTheLog()
		defer during(&e.outages.silent)()
		for _, m := range e.all() {
			err := e.stopTakes(time.Second, 0, m)
			m.restart(0)
			if err = errors.Join(err, e.settlesWith(m, "")); err != nil {
				return err
			}
		}
		return nil
	})
}

// restartDuring restarts all nodes while the bucket has a fault, which lasts until they serve again.
func restartDuring(fault func(*episode) (heal func())) func(*episode) error {
	return func(e *episode) error {
		e.writeToTheLog()
		defer fault(e)()
		slow := e.stopTakes(5*time.Second, 0, e.all()...)
		e.together(e.all(), 0, func(m *machine) { m.restart(0) })()
		if e.sleep(15 * time.Second); unready(e.all()) != "" {
			return errRestartWaits
		}
		return slow
	}
}

func refuseWrites(e *episode) (heal func()) {
	e.outages.chosen.Store(new(func(r simbucket.Request) simbucket.Fault {
		if r.Op == simbucket.Write {
			return simbucket.Throttled
		}
		return simbucket.None
	}))
	return func() { e.outages.chosen.Store(nil) }
}

func TestRestartDoesNotWaitForABucketThatFailedBeforeTheStop(t *testing.T) {
	for name, fault := range map[string]func(*episode) func(){
		"down":      func(e *episode) func() { return during(&e.outages.down) },
		"hangs":     func(e *episode) func() { return during(&e.outages.silent) },
		"read-only": refuseWrites,
	} {
		for _, size := range []int{1, 3} {
			t.Run(fmt.Sprint(name, " ", size), func(t *testing.T) {
				tell(t, withoutDrainTimeout(size), restartDuring(fault))
			})
		}
	}
}

// resumeOnAnOperatorsWord has the bucket fail between a hibernation and the restart. The nodes restart once more before
// it returns, so their claim must be on their disks.
func resumeOnAnOperatorsWord(e *episode) error {
	e.writeToTheLog()
	e.stopAll()
	outdated := e.hibernatedWith()
	heal := during(&e.outages.down)
	e.together(e.all(), 0, func(m *machine) { m.restart(0) })()
	err := e.serveNothing(e.all())
	for _, m := range e.all() {
		if r := m.running().Admin.ServeWithoutBucket(); !r.Unconfirmed || r.Refused != "" {
			err = errors.Join(err, fmt.Errorf("%s does not end its wait: %+v", m, r))
		}
	}
	err = errors.Join(err, e.awaitReady(e.all()...))
	e.setAll(e.all()[0])
	e.together(e.all(), 0, func(m *machine) { m.losePower()() })()
	e.sleep(5 * time.Second) // the last health check is from before the power loss
	err = errors.Join(err, e.awaitReady(e.all()...))
	heal()
	e.stopAll() // at once, so that the stop finds the old hibernation in the bucket
	if e.hibernatedWith() == outdated {
		return errStillOffered
	}
	return errors.Join(err, e.comesBackFromZero())
}

func TestOperatorEndsAHibernationWithoutTheBucket(t *testing.T) {
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) { tell(t, wakePlan(size), resumeOnAnOperatorsWord) })
	}
}

func TestOperatorsWordDoesNothingWhileTheBucketWorks(t *testing.T) {
	tell(t, wakePlan(3), func(e *episode) error {
		e.stopAll()
		m := e.all()[0]
		m.restart(0)
		if e.sleep(20 * time.Second); m.running().Admin.ServeWithoutBucket().Unconfirmed || e.hibernatedWith() == "" {
			return errors.New("a node that waits for its peers has ended the hibernation")
		}
		return e.replaceAll()
	})
}

// The first node to stop does not hibernate. It cannot serve without its peers, which wait for the bucket.
func TestNodeIsNotReadyWhileItsPeersHibernate(t *testing.T) {
	tell(t, withoutDrainTimeout(3), func(e *episode) error {
		e.writeToTheLog()
		for _, m := range e.all() {
			m.shutDown(2 * time.Minute)
		}
		heal := during(&e.outages.down)
		e.together(e.all(), 0, func(m *machine) { m.restart(0) })()
		e.sleep(40 * time.Second)
		var err error
		for _, m := range e.all() {
			if m.running().Lifecycle.WasReady() {
				err = fmt.Errorf("%s has been ready without a quorum", m)
			}
		}
		heal()
		return errors.Join(err, e.awaitReady(e.all()...))
	})
}

// The old nodes return at once, and can reach neither the bucket nor the empty nodes that have resumed the cluster.
func TestHibernatedNodesDoNotServeBesideASuccessor(t *testing.T) {
	tell(t, withoutDrainTimeout(3), func(e *episode) error {
		e.writeToTheLog()
		old := e.all()
		return errors.Join(e.stopTakes(5*time.Second, 0, old...), e.awaitReady(e.launch(e.size, time.Second)...),
			e.restartCutOff(old))
	})
}

func TestMutantsOfRestarts(t *testing.T) {
	for _, m := range []struct {
		name    string
		plan    func(*Plan)
		story   func(*episode) error
		symptom error
	}{
		{"drain.ProbeFirst", withoutDrainTimeout(1), restartDuring(refuseWrites), errRestartWaits},
		{"generation.OwedClaim", wakePlan(1), resumeOnAnOperatorsWord, errStillOffered},
	} {
		t.Run(m.name, func(t *testing.T) { catchForced(t, m.symptom.Error(), m.plan, m.story, m.name) })
	}
}
