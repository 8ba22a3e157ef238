package fleet

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// An episode ends with the group at its desired size. It sets beyond if it has exceeded what Kai promises to survive
// without an operator.
type episode struct {
	*fleet
	stormy, beyond bool
	destroyed      bool // it has destroyed a quorum on purpose
}

var episodes = map[string]struct {
	weight int
	play   func(*episode) error
}{
	"terminate first":   {3, (*episode).terminateFirst},
	"launch first":      {2, (*episode).launchFirst},
	"restart in place":  {2, (*episode).restartInPlace},
	"resize":            {3, (*episode).resize},
	"lose one":          {2, (*episode).loseOne},
	"stop too early":    {2, (*episode).stopTooEarly},
	"reclaim":           {3, (*episode).reclaimSeveral},
	"scale to zero":     {6, (*episode).scaleToZero},
	"disaster":          {2, (*episode).disaster},
	"bad disk":          {2, (*episode).badDisk},
	"interrupted flush": {3, (*episode).interruptFlush},
	"sessions":          {1, (*episode).sessions},
	"wrong clocks":      {0, (*episode).wrongClocks}, // see withWrongClocks
}

func (f *fleet) playEpisode(plan Episode) error {
	f.sleep(f.random.between(5*time.Second, 30*time.Second))
	f.note("episode: "+plan.Name, "stormy", plan.Stormy)
	e := &episode{fleet: f, stormy: plan.Stormy}
	if e.stormy {
		f.storm()
		f.misleadOneClock()
	}
	recoveries := f.generations.sealed.Load()
	err := episodes[plan.Name].play(e)
	if err == nil {
		err = f.awaitHealthy()
	}
	f.excuses(mayLoseQuorum, e.beyond)
	if !e.destroyed {
		f.excuses(lostQuorum, errors.Is(err, errQuorumLost) || f.generations.decisions.Load() > recoveries)
	}
	if errors.Is(err, errQuorumLost) && e.beyond {
		f.launch(f.size-len(f.all()), 10*time.Second)
		if f.AutoRecover > 0 {
			err = f.awaitAutoRecovery(recoveries)
		} else {
			err = f.recover()
		}
		if err == nil {
			err = f.awaitHealthy()
		}
	}
	if err == nil && !e.beyond && f.generations.decisions.Load() > recoveries {
		err = fmt.Errorf("%w, or the nodes have recovered without cause", errQuorumLost)
	}
	return err
}

// grace is ample, or sometimes as short as a container runtime's default.
func (e *episode) grace() time.Duration { return pick(e.random, e.ample(), e.ample(), 10*time.Second) }

// terminateFirst replaces machines in turn, and trusts /readyz of each new one.
func (e *episode) terminateFirst() error {
	for _, m := range e.random.some(e.all(), 2+e.random.IntN(3)) {
		if err := e.terminateAndReplace(m, e.grace()); err != nil {
			return err
		}
	}
	return e.maybeLoseOne()
}

// terminateAndReplace is one step of terminateFirst. If m stops in order, its replacement must be ready in a minute.
func (e *episode) terminateAndReplace(m *machine, grace time.Duration) error {
	m.terminate(grace)
	stopped := e.now()
	if err := e.awaitReady(e.launch(1, 20*time.Second)...); err != nil {
		return err
	}
	if e.excuses(untimedRollout, grace < e.ample() || e.stormy) {
		return nil
	}
	if took := e.now() - stopped; took > time.Minute {
		return fmt.Errorf("replacing %s took %s, although it had stopped in order", m, took.Round(time.Second))
	}
	return nil
}

func (e *episode) launchFirst() error {
	for _, m := range e.random.some(e.all(), 2+e.random.IntN(3)) {
		if err := e.awaitReady(e.launch(1, 20*time.Second)...); err != nil {
			return err
		}
		m.terminate(e.grace())
	}
	return nil
}

func (e *episode) restartInPlace() error {
	for _, m := range e.all() {
		m.shutDown(e.grace())
		m.restart(e.random.between(0, 10*time.Second))
		if err := e.awaitReady(m); err != nil {
			return err
		}
	}
	return nil
}

// resize grows the group, or stops several machines at once.
func (e *episode) resize() error {
	if e.size < 6 && (e.size == e.Replicas || e.random.chance(30)) {
		more := 1 + e.random.IntN(2)
		e.size += more
		if err := e.awaitReady(e.launch(more, 20*time.Second)...); err != nil || e.random.chance(30) {
			return err
		}
		e.sleep(e.random.between(0, 20*time.Second))
	}
	fewer := 1 + e.random.IntN(e.size-e.Replicas)
	e.size, e.beyond = e.size-fewer, e.stormy && fewer > 1
	e.together(e.random.some(e.all(), fewer), 3*time.Second, func(m *machine) { m.terminate(e.ample()) })()
	return nil
}

func (e *episode) loseOne() error {
	pick(e.random, e.all()...).lose()
	if err := e.awaitReady(e.launch(1, 40*time.Second)...); err != nil {
		return err
	}
	return e.maybeLoseOne()
}

// stopTooEarly stops a second machine in order, without waiting for the replacement of a lost one to be ready.
func (e *episode) stopTooEarly() error {
	machines := e.random.some(e.all(), 2)
	e.beyond = e.stormy
	machines[0].lose()
	e.launch(1, time.Second)
	e.sleep(e.random.between(10*time.Second, 25*time.Second))
	machines[1].terminate(e.ample())
	e.launch(1, 10*time.Second)
	return nil
}

// maybeLoseOne tests the promise that a group whose new machines are ready survives the loss of any one.
func (e *episode) maybeLoseOne() error {
	if !e.random.chance(50) {
		return nil
	}
	pick(e.random, e.all()...).lose()
	return e.awaitReady(e.launch(1, 10*time.Second)...)
}

// reclaimSeveral ends several spot instances. Their replacements start before or after they are gone.
func (e *episode) reclaimSeveral() error {
	machines := e.random.some(e.all(), 2+e.random.IntN(e.size-1))
	notice := pick(e.random, 30*time.Second, 2*time.Minute, 2*time.Minute)
	e.beyond = e.stormy || !e.Hibernate || notice < time.Minute
	reclaimed := e.together(machines, 5*time.Second, func(m *machine) { m.reclaim(notice) })
	if e.random.chance(40) {
		reclaimed()
	}
	replacements := e.launch(len(machines), pick(e.random, 10*time.Second, time.Minute))
	reclaimed()
	return e.awaitReady(replacements...)
}

// disaster destroys a quorum or more without warning.
func (e *episode) disaster() error {
	e.beyond, e.destroyed = true, true
	if !e.stormy {
		e.sleep(e.random.between(0, time.Minute))
	}
	all := e.random.some(e.all(), e.size)
	machines := all[:pick(e.random, majority(e.Replicas), e.size)]
	if survivor := all[len(all)-1]; len(machines) < len(all) && e.random.chance(50) {
		defer e.fallBehind(survivor, machines[0])()
	}
	e.together(machines, pick(e.random, 0, 5*time.Second), (*machine).lose)()
	e.launch(len(machines), 30*time.Second)
	return nil
}

// fallBehind keeps a machine from seeing a flush and the writes around it, until heal is called.
func (e *episode) fallBehind(m, other *machine) (heal func()) {
	e.note("machine falls behind", "machine", m)
	heal = m.losePower()
	e.sleep(5 * time.Second)
	e.flushThrough(other, 0)
	e.sleep(e.random.between(time.Second, 25*time.Second))
	return heal
}

func (e *episode) flushThrough(m *machine, delay time.Duration) {
	c := e.newClient(e.random.fork())
	defer c.disconnect()
	c.connect(m)
	c.flush(delay)
}

// badDisk hangs or breaks a disk for good. The group replaces the machine when its health check fails.
func (e *episode) badDisk() error {
	m := pick(e.random, e.all()...)
	if e.random.chance(50) {
		e.note("disk hangs for good", "machine", m)
		defer m.disk.hang()()
	} else {
		e.note("disk fails", "machine", m)
		m.disk.fail()
	}
	err := e.await("its health check fails", func() string {
		if m.ready.Load() {
			return m.name + " is ready"
		}
		return ""
	})
	if err == nil {
		e.sleep(10 * time.Second) // a group waits for several failed checks
		err = e.awaitReady(e.launch(1, 10*time.Second)...)
	}
	m.terminate(e.grace())
	if err != nil {
		return err
	}
	return e.maybeLoseOne()
}

// interruptFlush takes machines away for minutes at a random point of a flush.
func (e *episode) interruptFlush() error {
	c, d := e.newClient(e.random.fork()), e.random
	delay := pick(d, 0, 0, 10*time.Second)
	victims := d.some(e.all(), pick(d, 1, 1, 2))
	c.connect(pick(d, append(e.all(), victims[0], victims[0])...))
	e.tasks.Go(func() {
		defer c.disconnect()
		c.flush(delay)
	})
	if delay > 0 {
		e.sleep(d.between(0, pick(d, delay, 0)+15*time.Millisecond))
	} else { // while a step of the flush is on one disk, and its messages are under way
		synced, reached := context.WithTimeout(e.ctx, time.Second)
		victims[0].disk.atSync(1+d.IntN(4), reached)
		<-synced.Done()
	}
	e.note("machines are cut off during a flush", "machines", victims)
	heal := []func(){e.split(victims)}
	if d.chance(60) {
		e.sleep(d.between(2*time.Millisecond, 8*time.Millisecond))
		for _, m := range victims {
			heal = append(heal, m.losePower())
		}
	}
	e.sleep(d.between(80*time.Second, 2*time.Minute))
	for _, h := range heal {
		h()
	}
	e.sleep(15 * time.Second)
	return nil
}

// sessions writes keys that expire, and requires the nodes to purge them while the writes go on.
func (e *episode) sessions() error {
	const pause, lasts, backlog = 250 * time.Millisecond, 7 * time.Minute, 5 * time.Minute
	if e.excuses(noSessions, e.BackupInterval > time.Minute) { // a record is purged only after a snapshot
		return nil
	}
	if err := e.awaitHealthy(); err != nil {
		return err
	}
	before := e.records()
	stop := e.startClient(pause, (*client).openSession)
	defer stop()
	e.sleep(lasts)
	rate := float64(e.sessionKeys.Swap(0)) / lasts.Seconds()
	if grown := e.records() - before; grown > rate*backlog.Seconds()+allKeys {
		return fmt.Errorf("after %s of %.1f expiring writes a second, each replica holds %.0f more records",
			lasts, rate, grown)
	}
	return nil
}

// records returns the mean number of records in one copy of the data.
func (f *fleet) records() (total float64) {
	for _, m := range f.all() {
		if p := m.running(); p.opened() {
			total += float64(p.storedRecords())
		}
	}
	return total / float64(f.Replicas)
}
