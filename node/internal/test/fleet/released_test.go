package fleet

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/member"
)

// These stories play a group that deletes a disk as soon as its node completes the termination hook.

var (
	errReleasedEarly = errors.New("a node has released a disk that the cluster needs")
	errNeverReleased = errors.New("a node still holds its hook")
)

// hook has the group terminate machines under a lifecycle hook.
func (e *episode) hook(machines ...*machine) {
	for _, m := range machines {
		e.note("termination hook", "machine", m)
		m.stopping.Store(true)
		m.notice.heldUntil = time.Now().Add(48 * time.Hour)
		close(m.notice.noticed)
	}
}

func (e *episode) restartService(machines ...*machine) {
	e.together(machines, 5*time.Second, func(m *machine) {
		m.shutDown(e.ample())
		m.start(time.Second)
	})()
}

// mustHoldHooks fails if a node releases its machine, or exits for good, within several drain timeouts.
func (e *episode) mustHoldHooks(machines ...*machine) error {
	e.sleep(2 * e.ample())
	for _, m := range machines {
		if m.released.Load() {
			return fmt.Errorf("%w: %s", errReleasedEarly, m)
		}
		select {
		case <-m.boot.Load().exited:
			return fmt.Errorf("%w: %s has exited with 0, so its hook times out", errReleasedEarly, m)
		default:
		}
	}
	return nil
}

func (e *episode) awaitRelease(machines ...*machine) error {
	e.together(machines, 0, func(m *machine) {
		m.awaitExit(3 * e.ample())
		m.destroy()
	})()
	for _, m := range machines {
		if !m.released.Load() {
			return fmt.Errorf("%w: %s", errNeverReleased, m)
		}
	}
	return nil
}

// zeroDuringAnOutage scales to zero while the bucket is down, disturbs the nodes, and then repairs the bucket.
func zeroDuringAnOutage(disturb func(*episode)) func(*episode) error {
	return func(e *episode) error {
		machines, repair := e.all(), during(&e.outages.down)
		e.setAll(machines[0])
		e.hook(machines...)
		e.sleep(e.random.between(0, e.ample()))
		disturb(e)
		if err := e.mustHoldHooks(machines...); err != nil {
			return err
		}
		repair()
		if err := e.awaitRelease(machines...); err != nil {
			return err
		}
		return e.replaceAll()
	}
}

func restartAllServices(e *episode) { e.restartService(e.all()...) }

func TestScaleToZeroHoldsItsHooks(t *testing.T) {
	for name, disturb := range map[string]func(*episode){
		"all restart":  restartAllServices,
		"one restarts": func(e *episode) { e.restartService(e.all()[0]) },
		"in turn": func(e *episode) {
			for _, m := range e.all() {
				e.restartService(m)
			}
		},
		"all crash": func(e *episode) {
			for _, m := range e.all() {
				m.powerOff()
				m.start(e.random.between(0, time.Minute))
			}
		},
	} {
		t.Run(name, func(t *testing.T) { tell(t, wakePlan(3), zeroDuringAnOutage(disturb)) })
	}
	t.Run("single node", func(t *testing.T) { tell(t, wakePlan(1), zeroDuringAnOutage(restartAllServices)) })
}

// hookTheLastNode terminates the first machine while the two others are off.
func (e *episode) hookTheLastNode() (last *machine, othersReturn func()) {
	m := e.all()
	e.setAll(m[0])
	second, third := m[1].losePower(), m[2].losePower()
	e.hook(m[0])
	return m[0], func() { second(); third() }
}

// signalDuringTheStart stops a terminating node again before its data path has opened.
func signalDuringTheStart(e *episode) error {
	m, othersReturn := e.hookTheLastNode()
	repair := during(&m.outages.down) // it delays the start
	e.restartService(m)
	if !m.keepsDisk.Load() {
		return fmt.Errorf("%w: %s has exited with 0", errReleasedEarly, m)
	}
	e.sleep(2 * time.Second)
	e.restartService(m)
	repair()
	if err := e.mustHoldHooks(m); err != nil {
		return err
	}
	othersReturn()
	e.launch(1, 0)
	return errors.Join(e.awaitRelease(m), e.awaitHealthy())
}

// hookWithoutAVote terminates a node whose disk refuses writes, but may hold the only copy of earlier ones.
func hookWithoutAVote(e *episode) error {
	e.all()[0].disk.fail()
	m, othersReturn := e.hookTheLastNode()
	err := e.mustHoldHooks(m)
	othersReturn()
	m.destroy()
	return errors.Join(err, e.awaitReady(e.launch(1, 0)...))
}

// missTheHibernation cuts a terminating node off while the others hibernate and go.
func missTheHibernation(e *episode) error {
	m := e.all()
	e.setAll(m[0])
	for _, other := range m[1:] {
		e.network.Cut(m[0].ip, other.ip)
		e.network.Cut(other.ip, m[0].ip)
	}
	e.hook(m...)
	if err := e.awaitRelease(m...); err != nil {
		return err
	}
	return e.replaceAll()
}

// slowHealing has each process wait a minute before it repairs damage.
func slowHealing(p *Plan) {
	quietAndPatient(p)
	p.Tune = tune(func(t *member.Task) {
		if heal := t.Run; t.Name == "healing" {
			t.Run = func(ctx context.Context) error {
				beat.Sleep(ctx, time.Minute)
				return heal(ctx)
			}
		}
	})
}

// stopBesideADamagedPeer stops a node whose two peers vote, although one of them has lost records.
func stopBesideADamagedPeer(e *episode) error {
	m := e.all()
	e.setAll(m[0])
	if err := e.restartWithLoss(m[1]); err != nil {
		return err
	}
	settled := e.verdict(m[0]).Settled
	if m[0].shutDown(e.ample()); m[0].process.Load().Released() {
		return errReleasedEarly
	} else if settled {
		return errSettledEarly
	}
	m[0].restart(0)
	return e.awaitSettled(m[0])
}

func TestReleaseNeedsProof(t *testing.T) {
	t.Run("start", func(t *testing.T) { tell(t, quietAndPatient, signalDuringTheStart) })
	t.Run("no vote", func(t *testing.T) { tell(t, quietWithoutHibernation, hookWithoutAVote) })
	t.Run("damaged peer", func(t *testing.T) { tell(t, slowHealing, stopBesideADamagedPeer) })
	t.Run("missed hibernation", func(t *testing.T) { tell(t, wakePlan(3), missTheHibernation) })
}

func quietWithoutHibernation(p *Plan) { p.Quiet, p.Hibernate = true, false }

func TestReleaseMutants(t *testing.T) {
	for _, m := range []struct {
		name   string
		change func(*Plan)
		story  func(*episode) error
	}{
		{"member.ReleaseNeedsProof", wakePlan(1), zeroDuringAnOutage(restartAllServices)},
		{"member.UnopenedDisk", quietAndPatient, signalDuringTheStart},
		{"member.OpenHookFails", quietAndPatient, signalDuringTheStart},
		{"drain.DiskWithoutAVote", quietWithoutHibernation, hookWithoutAVote},
		{"drain.DamagedPeer", slowHealing, stopBesideADamagedPeer},
	} {
		t.Run(m.name, func(t *testing.T) { catchForced(t, errReleasedEarly.Error(), m.change, m.story, m.name) })
	}
}
