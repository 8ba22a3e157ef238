package fleet

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/test/mutant"
	"kai/node/record"
)

// These tests retell, step by step, what random plans have found.

// storyPlan returns the plan of a story on three machines. change may adjust it.
func storyPlan(change func(*Plan)) Plan {
	plan := Plan{
		Seed: 1, Size: 3, Replicas: 3, Partitions: 4, Hibernate: true, Pace: time.Second,
		ReplaceAfter: 30 * time.Second, DrainTimeout: time.Minute, PurgeAfter: 30 * time.Second,
		BackupInterval: time.Hour, BackupContinuous: 5 * time.Second,
	}
	if change != nil {
		change(&plan)
	}
	return plan
}

// tell plays a story with storyPlan. SEED chooses another schedule.
func tell(t *testing.T, change func(*Plan), story func(*episode) error) {
	t.Helper()
	plan := storyPlan(change)
	plan.Seed = setting(t, "SEED", plan.Seed)
	if r := simulate(t, plan, inEpisode(story)); r.Err != nil {
		report(t, plan, r)
	}
}

// storySeeds bounds the seeds that a story may pin. One that shows its fault more rarely needs to be improved.
const storySeeds = 12

// catch plays a story with mutants, under the schedule that is pinned for the test. It must fail with the symptom.
func catch(t *testing.T, symptom string, change func(*Plan), story func(*episode) error, names ...string) {
	t.Helper()
	mutant.CatchSeed(t, symptom, func(seed uint64) error {
		if seed >= storySeeds {
			return mutant.ErrUnsuited
		}
		plan := storyPlan(change)
		plan.Seed = seed
		r := simulate(t, plan, inEpisode(story))
		save(t, plan, r)
		return r.Err
	}, names...)
}

// catchForced is catch for a story that shows the symptom under every schedule, and so needs no pinned one. SEED
// chooses another schedule.
func catchForced(t *testing.T, symptom string, change func(*Plan), story func(*episode) error, names ...string) {
	t.Helper()
	plan := storyPlan(change)
	plan.Seed = setting(t, "SEED", plan.Seed)
	mutant.Catch(t, symptom, func() error {
		r := simulate(t, plan, inEpisode(story))
		save(t, plan, r)
		return r.Err
	}, names...)
}

func inEpisode(story func(*episode) error) func(*fleet) error {
	return func(f *fleet) error { return story(&episode{fleet: f}) }
}

// notLinearizable is the symptom of a lost write, a stale read or a value that returns.
const notLinearizable = "not linearizable"

// tune applies change to the options of type T.
func tune[T any](change func(*T)) func(any) {
	return func(options any) {
		if o, ok := options.(*T); ok {
			change(o)
		}
	}
}

// setAll writes every key through a machine.
func (e *episode) setAll(m *machine) {
	c := e.newClient(e.random.fork())
	defer c.disconnect()
	c.connect(m)
	for _, key := range keyNames(0, allKeys) {
		c.set(key, 0)
	}
}

func TestRecoveryOnASurvivorThatMissedAFlush(t *testing.T) {
	tell(t, func(p *Plan) { p.BackupInterval = time.Minute }, func(e *episode) error {
		m := e.all()
		e.setAll(m[0])
		e.sleep(2 * time.Minute)
		wake := e.fallBehind(m[2], m[0])
		e.setAll(m[0])
		e.sleep(15 * time.Second)
		m[0].lose()
		m[1].lose()
		wake()
		e.launch(2, time.Second)
		e.sleep(e.ReplaceAfter + 10*time.Second)
		time.AfterFunc(25*time.Second, during(&e.outages.slowPacks)) // the survivor reclaims before the restore
		return e.recover()
	})
}

func TestDelayedFlushOutlivesTheDamageOfItsRegister(t *testing.T) {
	tell(t, func(p *Plan) { p.BackupContinuous, p.Partitions = 0, 16 }, func(e *episode) error {
		e.setAll(e.all()[0])
		e.flushThrough(e.all()[0], time.Minute)
		e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
		b := e.refereeBucket.bucket
		m, err := backupctl.Controller{Bucket: b}.Find(e.ctx, "")
		if err != nil {
			return err
		}
		home := int(ring.PartitionOf(ring.Hash(record.CutoffKey()), e.Partitions))
		repair := e.damagePartition(m, home)
		e.sleep(2 * time.Minute)
		if err := e.awaitReady(e.launch(3, time.Second)...); err != nil {
			return err
		}
		e.sleep(time.Minute)
		repair()
		return nil
	})
}

// damagePartition changes a byte of the packs that makes one partition unreadable.
func (e *episode) damagePartition(m *backup.Manifest, partition int) (repair func()) {
	for {
		repair = e.bucket.Damage(pick(e.random, e.bucket.Keys("packs/")...), e.random.Float64())
		if !e.canRead(m, partition) {
			return repair
		}
		repair()
	}
}

func (e *episode) canRead(m *backup.Manifest, partition int) bool {
	only := func(p int) bool { return p == partition }
	discard := func(context.Context, int, []backup.Item) error { return nil }
	_, err := backup.Restore(e.ctx, e.refereeBucket.bucket, m, only, false, discard)
	return err == nil
}

// A node whose write gate is closed cannot run a flush. Its reads may still complete, also just after a resume.
func TestClosedNodeServesNothingThatIsDueToBeFlushed(t *testing.T) {
	tell(t, func(p *Plan) { p.Hibernate = false }, func(e *episode) error {
		machines := e.all()
		e.setAll(machines[0])
		e.flushThrough(machines[0], 10*time.Second)
		time.AfterFunc(30*time.Second, during(&e.outages.down)) // the final snapshot waits
		stopped := e.together(machines, 0, func(m *machine) { m.shutDown(e.ample()) })
		e.sleep(20 * time.Second)
		c := e.newClient(e.random.fork())
		defer c.disconnect()
		c.connect(machines[0])
		err := c.get(keyNames(0, allKeys)...)
		stopped()
		for _, m := range machines {
			m.restart(0)
		}
		if !strings.Contains(fmt.Sprint(err), "this node is stopping") {
			return fmt.Errorf("the read was not refused with the node's state: %v", err)
		}
		return nil
	})
}

// A node that is lost while it loads leaves its pin in the bucket. That must not stop purging for long.
func TestPurgingAfterTheLossOfLoadingNodes(t *testing.T) {
	tell(t, func(p *Plan) { p.BackupInterval, p.Quiet = time.Minute, true }, func(e *episode) error {
		e.setAll(e.all()[0])
		e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
		heal := during(&e.outages.slowPacks)
		e.launch(e.size, 0)
		e.sleep(30 * time.Second)
		e.together(e.all(), 0, (*machine).lose)()
		heal()
		if len(e.bucket.Keys("pins/founder-")) == 0 {
			return errors.New("the story needs a pin that nobody releases")
		}
		e.launch(e.size, time.Second)
		return e.sessions()
	})
}

// flushWhileTheLogIsIdle loses a stopping cluster, which runs no flush, after its recovery point has passed one.
func flushWhileTheLogIsIdle(e *episode) error {
	e.setAll(e.all()[0])
	e.flushThrough(e.all()[0], 20*time.Second)
	due := e.now() + 20*time.Second
	heal := during(&e.outages.noParts) // the final snapshot never completes
	e.together(e.all(), 0, func(m *machine) { m.terminate(50 * time.Second) })()
	heal()
	if e.recoveryPoint() < due+10*time.Second {
		return errors.New("the story needs a recovery point after the flush")
	}
	e.launch(e.size, time.Second)
	return e.recover()
}

func withoutHibernation(p *Plan) { p.Hibernate = false }

func TestFlushFallsDueWhileTheLogIsIdle(t *testing.T) {
	tell(t, withoutHibernation, flushWhileTheLogIsIdle)
}

func TestIdleLogMutant(t *testing.T) {
	catch(t, notLinearizable, withoutHibernation, flushWhileTheLogIsIdle, "continuous.PassesFlush")
}
