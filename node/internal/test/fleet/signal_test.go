package fleet

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/bucket/generation"
	"kai/node/internal/test/fleet/simbucket"
)

// These stories hold a stopping node to its exit code. node/e2e sweeps the signals over all requests of a single node.

var errDiskDeleted = errors.New("every node has exited with 0, but empty nodes cannot resume the cluster")

// stopAll sends SIGTERM to all machines, and returns how many of them ask to keep their disks.
func (e *episode) stopAll() (kept int) {
	e.together(e.all(), 0, func(m *machine) { m.shutDown(e.ample()) })()
	for _, m := range e.all() {
		if m.keepsDisk.Load() {
			kept++
		}
	}
	return kept
}

// stopDuringAWake stops all nodes while the first one's claim for the old disks is on its way to the bucket.
func stopDuringAWake(e *episode) error {
	const claimTakes = 2 * time.Second
	machines := e.all()
	e.setAll(machines[0])
	e.stopAll()
	claiming := make(chan struct{})
	var first sync.Once
	machines[0].outages.chosen.Store(new(func(r simbucket.Request) simbucket.Fault {
		if r.Op == simbucket.Write && strings.HasSuffix(r.Key, "/RESUMED") {
			first.Do(func() { close(claiming) })
			e.sleep(claimTakes)
		}
		return simbucket.None
	}))
	var heal []func()
	for _, m := range machines[1:] {
		heal = append(heal, during(&m.outages.down)) // so that it makes no claim of its own
	}
	for _, m := range machines {
		m.restart(0)
	}
	select {
	case <-claiming:
	case <-e.ctx.Done():
	}
	for _, f := range heal {
		f()
	}
	if kept := e.stopAll(); kept > 0 {
		return fmt.Errorf("%w: %d nodes have exited with 1 although their bucket works", errNotResumable, kept)
	}
	if e.sleep(claimTakes); e.hibernatedWith() == "" {
		return errDiskDeleted
	}
	return e.replaceAll()
}

// stopAfterACrashedWake has the claim of a process that has crashed arrive after the next one has stopped.
func stopAfterACrashedWake(e *episode) error {
	m := e.all()[0]
	e.setAll(m)
	e.stopAll()
	hibernated, err := generation.Newest(e.ctx, e.refereeBucket.bucket, clusterName)
	if err != nil {
		return err
	}
	var sent atomic.Bool
	m.outages.chosen.Store(new(func(r simbucket.Request) simbucket.Fault {
		if r.Op == simbucket.Write && strings.HasSuffix(r.Key, "/RESUMED") {
			sent.Store(true)
			return simbucket.Throttled
		}
		return simbucket.None
	}))
	for m.restart(0); !sent.Load() && e.sleep(time.Millisecond); {
	}
	m.powerOff()
	m.outages.chosen.Store(nil)
	for m.start(0); !m.running().opened() && e.sleep(time.Millisecond); {
	}
	if kept := e.stopAll(); kept > 0 {
		return errors.New("the node has exited with 1 although its bucket works")
	}
	if err := hibernated.Wake(e.ctx); err != nil {
		return err
	}
	if e.hibernatedWith() == "" {
		return errDiskDeleted
	}
	return e.replaceAll()
}

func TestStopAfterACrashedWake(t *testing.T) { tell(t, wakePlan(1), stopAfterACrashedWake) }

func stopWithoutABucket(e *episode) error {
	e.setAll(e.all()[0])
	return e.stopDuringAnOutage()
}

func (e *episode) stopDuringAnOutage() error { return e.stopAndRepair(during(&e.outages.down)) }

// stopAndRepair plays a platform that deletes the disks after exit code 0, and otherwise starts the nodes again.
func (e *episode) stopAndRepair(repair func()) error {
	kept := e.stopAll()
	if repair(); kept == 0 {
		return errDiskDeleted
	}
	for _, m := range e.all() {
		m.restart(0)
	}
	if err := e.awaitReady(e.all()...); err != nil {
		return err
	}
	if kept := e.stopAll(); kept > 0 {
		return fmt.Errorf("%d nodes have exited with 1 although their bucket works", kept)
	}
	return e.replaceAll()
}

// stopIdleWithoutABucket signals a node whose idle stop cannot hibernate. It must not start again, nor exit with 0.
func stopIdleWithoutABucket(e *episode) error {
	e.setAll(e.all()[0])
	e.awaitIdleStop()
	return e.stopDuringAnOutage()
}

// resumePlan gives a stop less time than a node waits for the claim of a peer.
func resumePlan(p *Plan) {
	wakePlan(3)(p)
	p.DrainTimeout = 20 * time.Second
}

// resumeWithFault starts empty nodes after a hibernation. It returns once fail has chosen a fault for a request.
func (e *episode) resumeWithFault(fail func(simbucket.Request) simbucket.Fault) {
	e.setAll(e.all()[0])
	e.stopAll()
	e.replaceDisks()
	var failed atomic.Bool
	e.outages.chosen.Store(new(func(r simbucket.Request) simbucket.Fault {
		fault := fail(r)
		failed.CompareAndSwap(false, fault != simbucket.None)
		return fault
	}))
	for _, m := range e.all() {
		m.start(0)
	}
	for !failed.Load() && e.sleep(time.Millisecond) {
	}
}

// stopWithARegistrationInDoubt has the bucket store the registration of a resumed cluster, and fail before it replies.
func stopWithARegistrationInDoubt(e *episode) error {
	var stored atomic.Bool
	e.resumeWithFault(func(r simbucket.Request) simbucket.Fault {
		switch {
		case stored.Load():
			return simbucket.Throttled
		case r.Op == simbucket.Write && strings.HasSuffix(r.Key, "/FOUNDED"):
			stored.Store(true)
			return simbucket.Unanswered
		}
		return simbucket.None
	})
	repair := during(&e.outages.down)
	e.outages.chosen.Store(nil)
	return e.stopAndRepair(repair)
}

// stopBeforeTheRegistration stops a resumed cluster that has loaded its snapshot, and whose bucket works again.
func stopBeforeTheRegistration(e *episode) error {
	e.resumeWithFault(func(r simbucket.Request) simbucket.Fault {
		if r.Op == simbucket.Write && strings.HasSuffix(r.Key, "/RESUMED") {
			return simbucket.Throttled
		}
		return simbucket.None
	})
	time.AfterFunc(time.Second, func() { e.outages.chosen.Store(nil) })
	if kept := e.stopAll(); kept > 0 {
		return fmt.Errorf("%w: %d nodes have exited with 1 although their bucket works", errNotResumable, kept)
	}
	return e.replaceAll()
}

func TestStopDuringAResume(t *testing.T) {
	t.Run("not registered", func(t *testing.T) { tell(t, resumePlan, stopBeforeTheRegistration) })
	t.Run("in doubt", func(t *testing.T) { tell(t, resumePlan, stopWithARegistrationInDoubt) })
}

func TestStopDuringAWake(t *testing.T) {
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) { tell(t, wakePlan(size), stopDuringAWake) })
	}
}

func TestFailedHibernationKeepsTheDisks(t *testing.T) {
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) { tell(t, wakePlan(size), stopWithoutABucket) })
	}
	t.Run("idle", func(t *testing.T) { tell(t, idlePlan, stopIdleWithoutABucket) })
}

func TestRollingRestartWithoutABucketExitsWithZero(t *testing.T) {
	tell(t, wakePlan(3), func(e *episode) error {
		defer during(&e.outages.down)()
		for _, m := range e.all() {
			if m.shutDown(e.ample()); m.keepsDisk.Load() {
				return fmt.Errorf("%s has exited with 1", m)
			}
			m.restart(0)
			if err := e.awaitReady(m); err != nil {
				return err
			}
			e.sleep(10 * time.Second)
		}
		return nil
	})
}

func TestSignalMutants(t *testing.T) {
	for _, m := range []struct {
		name    string
		change  func(*Plan)
		story   func(*episode) error
		symptom error
	}{
		{"drain.OwnClaim", wakePlan(1), stopDuringAWake, errDiskDeleted},
		{"drain.StoredClaim", wakePlan(1), stopAfterACrashedWake, errDiskDeleted},
		{"drain.PeersClaim", wakePlan(3), stopDuringAWake, errNotResumable},
		{"drain.MissedHibernation", wakePlan(1), stopWithoutABucket, errDiskDeleted},
		{"member.RegistrationInDoubt", resumePlan, stopWithARegistrationInDoubt, errDiskDeleted},
		{"member.SignalDuringIdleStop", idlePlan, stopIdleWithoutABucket, errDiskDeleted},
	} {
		t.Run(m.name, func(t *testing.T) { catch(t, m.symptom.Error(), m.change, m.story, m.name) })
	}
}
