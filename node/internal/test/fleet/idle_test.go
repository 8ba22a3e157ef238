package fleet

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

const (
	idleStop     = time.Minute
	idleStopLine = "stopping because no client has sent a command"
)

func idlePlan(p *Plan) {
	wakePlan(1)(p)
	p.IdleStop = idleStop
}

// exited reports whether m's node has exited with 0.
func (m *machine) exited() bool {
	select {
	case <-m.boot.Load().exited:
		return true
	default:
		return false
	}
}

// awaitSleep waits for the only node to exit, deletes its disk, and reads every key through a new one.
func (e *episode) awaitSleep() error {
	m := e.all()[0]
	for began := e.now(); !m.exited() && e.sleep(time.Second); {
		if e.now()-began > 2*idleStop+e.ample() {
			return errors.New("the idle node does not stop")
		}
	}
	if e.hibernatedWith() == "" {
		return fmt.Errorf("%w after an idle stop", errNotResumable)
	}
	return e.replaceAll()
}

// keepsRunning fails if the only node begins an idle stop while act is repeated for several idle periods.
func (e *episode) keepsRunning(why string, act func()) error {
	before := strings.Count(e.journal.String(), idleStopLine)
	for range 6 {
		act()
		e.sleep(idleStop / 2)
	}
	if strings.Count(e.journal.String(), idleStopLine) > before {
		return fmt.Errorf("the node has stopped although %s", why)
	}
	return nil
}

func TestOnlyCommandsKeepANodeAwake(t *testing.T) {
	tell(t, idlePlan, func(e *episode) error {
		m, c := e.all()[0], e.newClient(e.random.fork())
		defer c.disconnect()
		e.setAll(m)
		c.connect(m)
		for _, command := range []string{"get absent", "lru_crawler mgdump 1", "flush_all 100000"} {
			err := e.keepsRunning("it gets "+command, func() {
				c.connect(m)
				_, _ = c.ask(command) // only its arrival matters
			})
			if err != nil {
				return err
			}
		}
		e.tasks.Go(func() { // beside the checks of /readyz, and the connection that stays open
			checker := e.newClient(newDice(e.Seed, 100))
			defer checker.disconnect()
			for !m.exited() && e.sleep(300*time.Millisecond) {
				checker.connect(m)
				_, _ = checker.ask(pick(checker.random, "version", "stats")) // it fails once the node stops
			}
		})
		return e.awaitSleep()
	})
}

func TestIdleNodeKeepsServingWhileItsBucketFails(t *testing.T) {
	tell(t, idlePlan, func(e *episode) error {
		e.setAll(e.all()[0])
		repair := during(&e.outages.down)
		err := e.keepsRunning("its bucket fails", func() {})
		repair()
		return errors.Join(err, e.awaitSleep())
	})
}

func idleWithoutHibernation(p *Plan) {
	idlePlan(p)
	p.Hibernate = false
}

// awaitIdleExit waits for the only node to exit with 0.
func (e *episode) awaitIdleExit() error {
	m := e.all()[0]
	for began := e.now(); !m.exited() && e.sleep(10*time.Millisecond); {
		if e.now()-began > 2*idleStop+e.ample() {
			return errors.New("the idle node does not stop")
		}
	}
	return nil
}

// wakeOnItsDisk waits for the only node to exit, and starts it again.
func (e *episode) wakeOnItsDisk() error {
	if err := e.awaitIdleExit(); err != nil {
		return err
	}
	_, err := e.wakeAll(time.Millisecond, getFirstKey)
	return err
}

func TestFailingBucketKeepsANodeAwakeWithoutHibernation(t *testing.T) {
	tell(t, idleWithoutHibernation, func(e *episode) error {
		e.setAll(e.all()[0])
		repair := during(&e.outages.down)
		err := e.keepsRunning("its bucket fails", func() {})
		repair()
		return errors.Join(err, e.wakeOnItsDisk())
	})
}

// bucketFailsDuringAnIdleStop lets the probe pass, and fails the hibernation for longer than the drain timeout.
func bucketFailsDuringAnIdleStop(e *episode) error {
	m := e.all()[0]
	e.setAll(m)
	for p := m.running(); !p.Drain.Stopping() && e.sleep(5*time.Millisecond); {
	}
	repair := during(&e.outages.down)
	e.sleep(2 * e.ample())
	if !m.exited() {
		if _, err := e.firstRequest(m, setFirstKey); err != nil {
			return fmt.Errorf("the node does not serve after its stop has failed: %w", err)
		}
	}
	repair()
	return e.awaitSleep()
}

func TestIdleStopThatCannotHibernateDoesNotExit(t *testing.T) {
	tell(t, idlePlan, bucketFailsDuringAnIdleStop)
}

func TestIdleStopIsRefusedOnceAnotherNodeJoins(t *testing.T) {
	tell(t, idlePlan, func(e *episode) error {
		e.setAll(e.all()[0])
		second := e.launch(1, 0)[0]
		err := errors.Join(e.awaitReady(second), e.keepsRunning("its cluster has two nodes", func() {}))
		if err == nil && !strings.Contains(e.journal.String(), "KAI_IDLE_STOP is refused") {
			err = errors.New("the log does not say why the node keeps running")
		}
		e.size = 2
		return err
	})
}
