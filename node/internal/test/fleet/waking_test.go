package fleet

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/cluster/membership"
	"kai/node/internal/test/fleet/simbucket"
)

// These stories send a request as soon as a starting node's port is open, as a platform that has woken it does.

// wakePlan is a cluster of that size whose bucket takes 30 ms for a request.
func wakePlan(size int) func(*Plan) {
	return func(p *Plan) {
		p.Size, p.Replicas, p.Quiet = size, size, true
		p.BucketLatency, p.LoadTime = 30*time.Millisecond, time.Millisecond
	}
}

// firstRequest sends one command through m as soon as its port is open, and returns how long the reply took.
func (e *episode) firstRequest(m *machine, command func(*client) error) (time.Duration, error) {
	c, began := e.newClient(newDice(e.Seed, uint64(m.ip.As4()[3]))), e.now()
	defer c.disconnect()
	for m.running() == nil && e.sleep(time.Millisecond) { // a dial to a machine that is off would wait for its timeout
	}
	for c.connect(m); c.conn == nil && e.sleep(5*time.Millisecond); {
		c.connect(m)
	}
	err := command(c)
	e.log.Info("first reply", "machine", m, "after", e.now()-began, "error", err)
	return e.now() - began, err
}

func getFirstKey(c *client) error { return c.get(keyName(0)) }

func setFirstKey(c *client) error {
	if !c.set(keyName(0), 0) {
		return errors.New("the first set has failed")
	}
	return nil
}

// wakeAll starts all machines up to spread apart, and returns the time from the last start to the last first reply.
func (e *episode) wakeAll(spread time.Duration, command func(*client) error) (time.Duration, error) {
	machines := e.all()
	var last time.Duration
	for _, m := range machines {
		delay := e.random.between(0, spread)
		last = max(last, e.now()+delay)
		m.restart(delay)
	}
	failures := make(chan error, len(machines))
	e.together(machines, 0, func(m *machine) {
		_, err := e.firstRequest(m, command)
		failures <- err
	})()
	took := e.now() - last
	var err error
	for range machines {
		err = errors.Join(err, <-failures)
	}
	return took, errors.Join(err, e.awaitReady(machines...))
}

// replaceDisks exchanges all machines for new ones that are not started.
func (e *episode) replaceDisks() {
	for _, m := range e.all() {
		m.destroy()
		e.newMachine()
	}
}

// maxWakeRounds bounds the bucket requests in sequence before a single node's first reply. They are counted by the
// simulated time, of which all else takes less than one request.
const maxWakeRounds = 18

// TestFirstRequestIsServed logs how long the first reply takes. TIMELINE=1 adds the logs and the bucket's requests.
func TestFirstRequestIsServed(t *testing.T) {
	orderly := func(e *episode) error {
		e.together(e.all(), 0, func(m *machine) { m.shutDown(e.ample()) })()
		return nil
	}
	killed := func(e *episode) error {
		_, err := e.stopWithin(10 * time.Second)
		return err
	}
	for _, size := range []int{1, 3} {
		for _, c := range []struct {
			name  string
			stop  func(*episode) error
			empty bool
		}{{"snapshot", orderly, true}, {"log", killed, true}, {"disks", orderly, false}} {
			t.Run(fmt.Sprint(size, " from ", c.name), func(t *testing.T) {
				tell(t, wakePlan(size), func(e *episode) error {
					for _, command := range []func(*client) error{getFirstKey, setFirstKey} {
						e.setAll(e.all()[0])
						if err := c.stop(e); err != nil {
							return err
						}
						if c.empty {
							e.replaceDisks()
						}
						show := e.recordTimeline(t)
						took, err := e.wakeAll(100*time.Millisecond, command)
						show()
						if err != nil {
							return err
						}
						if rounds := took / e.BucketLatency; size == 1 && rounds > maxWakeRounds {
							return fmt.Errorf("the first reply has waited for %d bucket requests in sequence", rounds)
						}
						t.Logf("first replies %s after the start", took.Round(time.Millisecond))
						e.sleep(30 * time.Second)
					}
					return nil
				})
			})
		}
	}
}

// recordTimeline adds the bucket's requests to the log if TIMELINE is set. show prints the log since the call.
func (e *episode) recordTimeline(t *testing.T) (show func()) {
	if os.Getenv("TIMELINE") == "" {
		return func() {}
	}
	from := len(e.journal.String())
	e.outages.chosen.Store(new(func(r simbucket.Request) simbucket.Fault {
		e.log.Info("bucket", "op", r.Op, "key", r.Key)
		return simbucket.None
	}))
	return func() {
		e.outages.chosen.Store(nil)
		t.Log("\n" + e.journal.String()[from:])
	}
}

// refusedAtOnce fails unless a request through a starting machine is refused long before a hold would end.
func (e *episode) refusedAtOnce(m *machine) error {
	m.start(0)
	if took, err := e.firstRequest(m, getFirstKey); !errors.Is(err, errRefused) || took > 2*time.Second {
		return fmt.Errorf("the request is not refused at once, but ends after %s with: %w", took, err)
	}
	return nil
}

// A second instance starts beside a single node and knows nothing of it, as in an overlapping deploy.
func TestFirstRequestFailsWhileAnOperatorIsNeeded(t *testing.T) {
	withoutDiscovery := func(p *Plan) {
		wakePlan(1)(p)
		p.Tune = tune(func(o *membership.Options) { o.Find = nil })
	}
	tell(t, withoutDiscovery, func(e *episode) error {
		second := e.newMachine()
		if err := e.refusedAtOnce(second); err != nil {
			return err
		}
		e.sleep(30 * time.Second)
		reasons := second.reasons()
		if i := strings.Index(reasons, "if one is running"); i < 0 || i > strings.Index(reasons, "seal --lost") {
			return fmt.Errorf("the advice does not begin with a node that may still run: %s", reasons)
		}
		e.all()[0].terminate(e.ample())
		return e.awaitReady(second)
	})
}

func TestFirstRequestFailsWhileTheSnapshotIsDamaged(t *testing.T) {
	tell(t, wakePlan(1), func(e *episode) error {
		e.setAll(e.all()[0])
		e.all()[0].terminate(e.ample())
		repair := e.bucket.Damage("snapshots/"+e.hibernatedWith()+"/MANIFEST", 0.5)
		m := e.newMachine()
		err := e.refusedAtOnce(m)
		repair()
		return errors.Join(err, e.awaitReady(m))
	})
}

// All nodes are stopped while the claim of one is under way. The cluster cannot hibernate again until another has
// noticed the registration.
func TestStopDuringTheRegistration(t *testing.T) {
	const claimTakes = 2 * time.Second
	tell(t, wakePlan(3), func(e *episode) error {
		e.setAll(e.all()[0])
		e.together(e.all(), 0, func(m *machine) { m.shutDown(e.ample()) })()
		e.replaceDisks()
		claiming := make(chan struct{})
		claim := sync.OnceFunc(func() { close(claiming) })
		e.outages.chosen.Store(new(func(r simbucket.Request) simbucket.Fault {
			if r.Op == simbucket.Write && strings.HasSuffix(r.Key, "/FOUNDED") {
				claim()
				e.sleep(claimTakes)
			}
			return simbucket.None
		}))
		for _, m := range e.all() {
			m.start(0)
		}
		e.together(e.all()[1:], 0, func(m *machine) {
			for !strings.Contains(m.reasons(), "has loaded the snapshot") && e.sleep(time.Millisecond) {
			}
			defer during(&m.outages.silent)()
			select {
			case <-claiming:
			case <-e.ctx.Done():
			}
		})()
		if _, err := e.stopWithin(claimTakes + 2*time.Second); err != nil {
			return err
		}
		e.outages.chosen.Store(nil)
		return e.replaceAll()
	})
}
