package fleet

import (
	"testing"
	"time"
)

// These tests retell, step by step, what random plans have found.

// tell plays a story on three machines. change may adjust the plan.
func tell(t *testing.T, change func(*Plan), story func(*episode) error) {
	t.Helper()
	t.Parallel()
	plan := Plan{
		Seed: 1, Size: 3, Replicas: 3, Partitions: 4, Hibernate: true, Pace: time.Second,
		ReplaceAfter: 30 * time.Second, DrainTimeout: time.Minute, PurgeAfter: 30 * time.Second,
		BackupInterval: time.Hour, BackupContinuous: 5 * time.Second,
	}
	if change != nil {
		change(&plan)
	}
	run := func(f *fleet) error { return story(&episode{fleet: f}) }
	if r := simulate(t, func() Result { return play(plan, run) }); r.Err != nil {
		report(t, plan, r)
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
