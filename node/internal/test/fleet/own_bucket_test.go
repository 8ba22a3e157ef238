package fleet

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/test/fleet/history"
	"kai/node/internal/test/fleet/simbucket"
)

// In these stories a node starts with the wrong bucket, or after its generation has ended.

var (
	errServedWrongBucket = errors.New("the node has resumed from a bucket that lacks its hibernation")
	errWroteBelowMount   = errors.New("the node has written below its missing mount")
	errServedAfterSeal   = errors.New("the node has served after its generation was sealed")
)

// findInstead makes m's node find other in place of its bucket, until mount is called.
func (m *machine) findInstead(other *simbucket.Bucket) (mount func()) {
	m.otherBucket.Store(&backup.Bucket{Bucket: other.Open(func(context.Context, string) error { return nil })})
	return func() { m.otherBucket.Store(nil) }
}

// refusesToResume wakes the only node on other. It returns once the node's own bucket is back.
func (e *episode) refusesToResume(other *simbucket.Bucket) error {
	m := e.all()[0]
	before := other.Keys("")
	defer m.findInstead(other)()
	m.restart(0)
	if _, err := e.firstRequest(m, setFirstKey); err == nil {
		return errServedWrongBucket
	}
	if after := other.Keys(""); len(after) != len(before) {
		return fmt.Errorf("the node has written to the wrong bucket: %v", after)
	}
	return nil
}

// sleepsAgain writes every key through the only node, and finds them on a new disk after its idle stop.
func (e *episode) sleepsAgain() error {
	if err := e.awaitReady(e.all()...); err != nil {
		return err
	}
	e.setAll(e.all()[0])
	return e.awaitSleep()
}

func wakeBeforeTheMount(e *episode) error {
	e.setAll(e.all()[0])
	if err := e.awaitIdleExit(); err != nil {
		return err
	}
	if err := e.refusesToResume(new(simbucket.Bucket)); err != nil {
		return err
	}
	return e.sleepsAgain()
}

// The copy has the registration and all that a suspension tells, but not the end of the hibernation.
func wakeOnAnOlderCopy(e *episode) error {
	e.setAll(e.all()[0])
	older := e.bucket.Clone()
	if err := e.awaitIdleExit(); err != nil {
		return err
	}
	if err := e.refusesToResume(older); err != nil {
		return err
	}
	return e.sleepsAgain()
}

func TestDiskKnowsItsBucket(t *testing.T) {
	t.Run("missing mount", func(t *testing.T) { tell(t, idlePlan, wakeBeforeTheMount) })
	t.Run("older copy", func(t *testing.T) { tell(t, idlePlan, wakeOnAnOlderCopy) })
}

func TestIdleNodeStaysAwakeWhileItsMountIsGone(t *testing.T) {
	tell(t, idlePlan, func(e *episode) error {
		m := e.all()[0]
		e.setAll(m)
		mount := m.findInstead(new(simbucket.Bucket))
		err := e.keepsRunning("its bucket is another one", func() {})
		if status := m.running().Data().BackupStatus(); err == nil && status.Newest != nil {
			err = fmt.Errorf("the node reports a backup in the wrong bucket: %+v", status)
		}
		e.setAll(m)
		mount()
		return errors.Join(err, e.awaitSleep())
	})
}

// loseTheMountBriefly takes each node's mount away in turn, and later recovers from the bucket alone.
func loseTheMountBriefly(b *bucketMove) error {
	mountPoint := new(simbucket.Bucket)
	for _, m := range b.all() {
		mount := m.findInstead(mountPoint)
		b.setAll(m)
		b.sleep(2 * b.BackupContinuous)
		mount()
	}
	if strays := mountPoint.Keys(""); len(strays) > 0 {
		return fmt.Errorf("%w: %v", errWroteBelowMount, strays)
	}
	return b.loseAll()
}

func TestLogWaitsForItsMount(t *testing.T) {
	plan, story := moveStory(nil, loseTheMountBriefly)
	tell(t, plan, story)
}

// The bucket is emptied while the cluster hibernates for the second time, so only the disks have its data.
func TestClusterMovesToAnEmptyBucket(t *testing.T) {
	tell(t, wakePlan(3), func(e *episode) error {
		hibernate := func() { e.together(e.all(), 0, func(m *machine) { m.shutDown(e.ample()) })() }
		e.setAll(e.all()[0])
		hibernate()
		if _, err := e.wakeAll(time.Millisecond, getFirstKey); err != nil {
			return err
		}
		hibernate()
		operator := e.operator()
		for _, key := range e.bucket.Keys("") {
			if err := operator.Bucket.Delete(e.ctx, key); err != nil {
				return err
			}
		}
		for _, m := range e.all() {
			m.restart(0)
		}
		if e.sleep(time.Minute); unready(e.all()) == "" || len(e.bucket.Keys("")) > 0 {
			return errServedWrongBucket
		}
		if err := operator.Client(at(e.all()[1].ip, adminPort)).Register(e.ctx, clusterName); err != nil {
			return err
		}
		if err := e.awaitReady(e.all()...); err != nil {
			return err
		}
		e.setAll(e.all()[0])
		hibernate()
		return e.replaceAll()
	})
}

// returnAfterTheSeal starts a crashed node after an operator has given it up. Its bucket fails at first for outage.
func returnAfterTheSeal(outage time.Duration) func(*episode) error {
	return func(e *episode) error {
		m := e.all()[0]
		e.setAll(m)
		e.sleep(time.Minute)
		point := e.recoveryPoint()
		m.powerOff()
		_, err := e.operator().SealLost(e.ctx, backupctl.SealLostOptions{Cluster: clusterName, Confirm: clusterName})
		if err != nil {
			return err
		}
		e.history.AddRecovery(history.Recovery{Point: point, At: e.now()})
		time.AfterFunc(outage, during(&m.outages.silent))
		m.start(0)
		for began := e.now(); e.now()-began < outage+10*time.Second; e.sleep(time.Second) {
			if _, err := e.firstRequest(m, setFirstKey); err == nil {
				return errServedAfterSeal
			}
		}
		return e.replaceAll()
	}
}

func TestSealedNodeServesNothingAfterItsStart(t *testing.T) {
	t.Run("slow bucket", func(t *testing.T) { tell(t, wakePlan(1), returnAfterTheSeal(5*time.Second)) })
	t.Run("sleeping node without a bucket", func(t *testing.T) {
		tell(t, func(p *Plan) { idlePlan(p); p.IdleStop = time.Hour }, returnAfterTheSeal(2*time.Minute))
	})
}

func TestRestartDuringAnOutageOfTheBucket(t *testing.T) {
	tell(t, wakePlan(1), func(e *episode) error {
		m := e.all()[0]
		e.setAll(m)
		m.powerOff()
		defer during(&m.outages.silent)()
		m.start(0)
		_, err := e.firstRequest(m, getFirstKey)
		for began := e.now(); err != nil && e.now()-began < time.Minute; {
			_, err = e.firstRequest(m, getFirstKey)
		}
		return err
	})
}

func TestRequiredDataIsAwaited(t *testing.T) {
	required := false
	plan := func(p *Plan) {
		wakePlan(1)(p)
		p.Tune = tune(func(o *membership.Options) { o.RequireData = required })
	}
	tell(t, plan, func(e *episode) error {
		const startsEmpty = "starting an empty cluster"
		e.setAll(e.all()[0])
		e.all()[0].terminate(e.ample())
		required = true
		m, empty := e.newMachine(), new(simbucket.Bucket)
		mount := m.findInstead(empty)
		if err := e.refusedAtOnce(m); err != nil {
			return err
		}
		if e.sleep(time.Minute); !strings.Contains(m.reasons(), "KAI_REQUIRE_DATA") || len(empty.Keys("")) > 0 {
			return fmt.Errorf("the node has written %v, and says: %s", empty.Keys(""), m.reasons())
		}
		mount()
		if err := e.awaitReady(m); err != nil {
			return err
		}
		if n := strings.Count(e.journal.String(), `msg="`+startsEmpty); n != 1 {
			return fmt.Errorf("the log says %d times that an empty cluster starts", n)
		}
		if failed := e.readAll(m); failed > 0 {
			return fmt.Errorf("%d reads have failed", failed)
		}
		return nil
	})
}

func TestOwnBucketMutants(t *testing.T) {
	t.Run("generation.KnownBucket", func(t *testing.T) {
		catch(t, errServedWrongBucket.Error(), idlePlan, wakeBeforeTheMount, "generation.KnownBucket")
	})
	t.Run("generation.Remember", func(t *testing.T) {
		catch(t, errServedWrongBucket.Error(), idlePlan, wakeOnAnOlderCopy, "generation.Remember")
	})
	t.Run("generation.EachHandle", func(t *testing.T) {
		plan, story := moveStory(nil, loseTheMountBriefly)
		catchForced(t, errWroteBelowMount.Error(), plan, story, "generation.EachHandle")
	})
	t.Run("member.AwaitGeneration", func(t *testing.T) {
		catch(t, errServedAfterSeal.Error(), wakePlan(1), returnAfterTheSeal(5*time.Second), "member.AwaitGeneration")
	})
}
