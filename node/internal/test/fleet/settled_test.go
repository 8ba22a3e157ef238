package fleet

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"kai/node/console"
)

var errSettledEarly = errors.New("the cluster has settled although it cannot spare a node")

func (e *episode) verdict(m *machine) console.Settlement {
	if p := m.running(); p != nil {
		return p.Admin.Settled(e.ctx)
	}
	return console.Settlement{Message: m.name + " is not running"}
}

func (e *episode) awaitSettled(m *machine) error {
	return e.await("the cluster has settled", func() string { return e.verdict(m).Message })
}

// disturbAPeer requires that the verdict follows a fault of another node at once, and returns after its end.
func disturbAPeer(fault func(*episode, *machine) (heal func())) func(*episode) error {
	return func(e *episode) error {
		m := e.all()
		if err := e.awaitSettled(m[0]); err != nil {
			return err
		}
		heal := fault(e, m[1])
		e.sleep(10 * time.Millisecond)
		if v := e.verdict(m[0]); v.Reason != console.UnsettledReplicas {
			return fmt.Errorf("%w: %+v", errSettledEarly, v)
		}
		heal()
		return e.awaitSettled(m[1])
	}
}

var (
	settleAfterACrash = disturbAPeer(func(_ *episode, m *machine) func() { return m.losePower() })
	settleAfterAStop  = disturbAPeer(func(e *episode, m *machine) func() {
		e.signal(m)
		return func() {
			m.awaitExit(e.ample())
			m.restart(0)
		}
	})
)

func withShutdownDelay(p *Plan) { p.ShutdownDelay = 15 * time.Second }

func TestSettledFollowsThePeers(t *testing.T) {
	t.Run("crash", func(t *testing.T) { tell(t, nil, settleAfterACrash) })
	t.Run("stop", func(t *testing.T) { tell(t, withShutdownDelay, settleAfterAStop) })
}

// The group destroys each old machine without a signal as soon as the previous replacement has settled.
func TestSettledClusterSparesAnyNode(t *testing.T) {
	tell(t, nil, func(e *episode) error {
		for _, old := range e.all() {
			old.lose()
			m := e.launch(1, 0)[0]
			if e.sleep(25 * time.Second); e.verdict(m).Reason != console.UnsettledReceiving {
				return fmt.Errorf("the replacement's verdict is %+v", e.verdict(m))
			}
			if err := e.awaitSettled(m); err != nil {
				return err
			}
		}
		return nil
	})
}

func TestClusterOfFewerNodesThanReplicasSettles(t *testing.T) {
	tell(t, wakePlan(3), func(e *episode) error {
		e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
		for range 3 {
			if err := e.awaitSettled(e.launch(1, 0)[0]); err != nil {
				return err
			}
		}
		return nil
	})
}

func TestSettledMutants(t *testing.T) {
	t.Run("crash", func(t *testing.T) {
		catchForced(t, errSettledEarly.Error(), nil, settleAfterACrash, "drain.SettledBesideADeadNode")
	})
	t.Run("stop", func(t *testing.T) {
		catchForced(t, errSettledEarly.Error(), withShutdownDelay, settleAfterAStop, "drain.SettledBesideAStop")
	})
}
