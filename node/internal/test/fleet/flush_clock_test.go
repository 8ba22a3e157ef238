package fleet

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/timekeeper"
)

// wrongClockRestart restarts a machine with a wrong clock while a flush is pending. Its node exchanges flush states for
// some seconds before it can compare its clock, as when its links come up before gossip does.
type wrongClockRestart struct {
	by    time.Duration
	blind atomic.Bool
}

func (s *wrongClockRestart) plan(p *Plan) {
	p.Quiet = true
	p.Tune = tune(func(o *timekeeper.Options) {
		witnesses := o.Witnesses
		o.Witnesses = func() ([]ring.NodeID, bool) {
			if s.blind.Load() {
				return nil, false
			}
			return witnesses()
		}
	})
}

func (s *wrongClockRestart) play(e *episode) error {
	m := e.all()
	e.setAll(m[0])
	e.flushThrough(m[0], 2*time.Minute)
	start := m[1].losePower()
	defer e.stepClocks(m[1:2], s.by)()
	s.blind.Store(true)
	start()
	e.sleep(10 * time.Second)
	s.blind.Store(false)
	e.sleep(10 * time.Second)
	if err := e.through(m[0], getAll); err != nil {
		return err
	}
	e.sleep(101 * time.Second)
	return e.through(m[1], (*client).getFlushed)
}

func eachWrongClockRestart(t *testing.T, test func(*testing.T, *wrongClockRestart)) {
	for _, by := range []time.Duration{8 * time.Hour, -8 * time.Hour} {
		t.Run(fmt.Sprint("by ", by), func(t *testing.T) { test(t, &wrongClockRestart{by: by}) })
	}
}

func TestDelayedFlushIgnoresAWrongClock(t *testing.T) {
	eachWrongClockRestart(t, func(t *testing.T, s *wrongClockRestart) { tell(t, s.plan, s.play) })
}

func TestMutantFlushesByAnUncheckedClock(t *testing.T) {
	eachWrongClockRestart(t, func(t *testing.T, s *wrongClockRestart) {
		catch(t, notLinearizable, s.plan, s.play, "keyspace.CheckedClock")
	})
}
