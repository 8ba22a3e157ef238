package fleet

import (
	"slices"
	"strings"
	"time"
)

// scaleToZero stops every machine and starts the group again, on new disks, old ones or both.
func (e *episode) scaleToZero() error {
	d, machines := e.random, e.all()
	grace, repaired := pick(d, e.ample(), e.ample(), e.ample(), 10*time.Second), func() {}
	e.beyond = e.stormy || !e.Hibernate || grace < e.ample()
	if !e.beyond && d.chance(40) {
		e.sleep(min(e.BackupInterval, d.between(0, 2*time.Minute)))
		e.damagePack() // the hibernation must repair it
	}
	flushes := d.chance(20)
	if flushes {
		// The flush falls due while no node runs.
		e.flushThrough(pick(d, machines...), d.between(20*time.Second, time.Minute).Round(time.Second))
	}
	e.together(machines, pick(d, time.Second, 5*time.Second), func(m *machine) { m.shutDown(grace) })()
	kept := pick(d, 0, 0, 0, len(machines), d.IntN(len(machines)))
	for _, m := range d.some(machines, len(machines))[kept:] {
		m.destroy()
	}
	if !e.beyond && kept == 0 && d.chance(30) {
		repaired = e.damagePack()
	}
	e.sleep(d.between(0, pick(d, 5*time.Second, 2*time.Minute, 20*time.Minute)))
	stagger := pick(d, 2*time.Second, 25*time.Second, 25*time.Second, 2*time.Minute)
	if e.stormy {
		e.storm()
	}
	if kept == 0 && !e.beyond && d.chance(20) {
		e.loseWhileLoading(len(machines))
	}
	for _, m := range machines[:kept] {
		m.restart(d.between(0, stagger))
	}
	fresh := e.launch(len(machines)-kept, stagger)
	for i, m := range e.all() {
		if flushes {
			e.tasks.Go(func() { e.readEarly(m, newDice(e.Seed, uint64(100+i))) })
		}
	}
	if kept == 0 && stagger < time.Minute && d.chance(50) {
		e.loseDuringResume(fresh)
	}
	return e.finishResume(repaired)
}

// readEarly reads through a starting machine as soon as it answers, which is when it knows least.
func (f *fleet) readEarly(m *machine, random dice) {
	c := f.newClient(random)
	defer c.disconnect()
	for !m.ready.Load() && !m.stopping.Load() && f.sleep(100*time.Millisecond) {
		if c.connect(m); !f.paused.Load() && c.get(keyNames(0, allKeys)...) == nil {
			return
		}
	}
}

// loseWhileLoading starts machines whose download is slow, and destroys them all before it has ended.
func (e *episode) loseWhileLoading(n int) {
	defer during(&e.outages.slowPacks)()
	machines := e.launch(n, 5*time.Second)
	e.sleep(e.random.between(5*time.Second, 30*time.Second))
	// A snapshot without records has nothing to download.
	e.beyond = slices.ContainsFunc(machines, func(m *machine) bool { return m.running().opened() })
	e.together(machines, 0, (*machine).lose)()
}

// loseDuringResume destroys one of the machines at a random time, or as soon as it is ready.
func (e *episode) loseDuringResume(machines []*machine) {
	victim, wait := pick(e.random, machines...), pick(e.random, e.random.between(0, 30*time.Second), time.Minute)
	for began := e.now(); e.now()-began < wait && e.sleep(100*time.Millisecond); {
		if first := slices.IndexFunc(machines, func(m *machine) bool { return m.ready.Load() }); first >= 0 {
			victim = machines[first]
			break
		}
	}
	victim.lose()
	e.launch(1, 10*time.Second)
}

// finishResume waits for the machines. An operator puts a damaged pack back only once the other partitions serve.
func (e *episode) finishResume(repair func()) error {
	err := e.await("the machines are ready", func() string {
		return unready(slices.DeleteFunc(e.all(), e.awaitsStalledLoad))
	})
	if err != nil {
		return err
	}
	e.excuses(stalledResume, unready(e.all()) != "")
	repair()
	if err := e.awaitReady(e.all()...); err != nil {
		return err
	}
	return e.maybeLoseOne()
}

// awaitsStalledLoad reports whether m waits for replicas while a ready node cannot load a damaged partition that it
// has served. Such a partition cannot move.
func (e *episode) awaitsStalledLoad(m *machine) bool {
	stalled := func(other *machine) bool {
		p := other.running()
		return other.ready.Load() && p.opened() && strings.Contains(p.Data().Background.Reason(), "damaged")
	}
	return strings.Contains(m.reasons(), "have their replicas again") && slices.ContainsFunc(e.all(), stalled)
}

// damagePack changes one byte of a pack in the bucket.
func (e *episode) damagePack() (repair func()) {
	packs := e.bucket.Keys("packs/")
	if e.excuses(noDamage, len(packs) == 0) {
		return func() {}
	}
	pack := pick(e.random, packs...)
	e.note("pack is damaged", "pack", pack)
	return e.bucket.Damage(pack, e.random.Float64())
}
