package fleet

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/member"
	"kai/node/internal/test/fleet/history"
	"kai/node/internal/test/fleet/simbucket"
)

// These stories kill a hibernating cluster before its snapshot is complete, so that it resumes from its log.

var errNotResumable = errors.New("the cluster is not resumable")

// hibernatedWith returns the snapshot or tail from which empty nodes would resume, or "".
func (e *episode) hibernatedWith() string {
	ground, err := generation.Registry{Bucket: e.refereeBucket.Get, Name: clusterName}.Ground(e.ctx)
	if err != nil || !ground.Hibernated {
		return ""
	}
	return ground.Snapshot
}

// signal sends SIGTERM to the machines.
func (e *episode) signal(machines ...*machine) {
	for _, m := range machines {
		e.note("SIGTERM", "machine", m)
		m.stopping.Store(true)
		m.boot.Load().sigterm()
	}
}

// killAll cuts the power of all machines at one moment.
func (e *episode) killAll() {
	e.note("SIGKILL of all")
	e.together(e.all(), 0, func(m *machine) { m.awaitExit(0) })()
}

// stopWithin stops all machines, kills them as soon as the cluster is resumable, and returns from what.
func (e *episode) stopWithin(limit time.Duration) (string, error) {
	e.signal(e.all()...)
	for began := e.now(); e.hibernatedWith() == "" && e.now()-began < limit && e.sleep(10*time.Millisecond); {
	}
	if e.killAll(); e.hibernatedWith() == "" {
		return "", fmt.Errorf("%w %s after SIGTERM", errNotResumable, limit)
	}
	return e.hibernatedWith(), nil
}

// replaceAll starts new machines in place of all that exist, and reads every key through each.
func (e *episode) replaceAll() error {
	for _, m := range e.all() {
		m.destroy()
	}
	if err := e.awaitReady(e.launch(e.size, time.Second)...); err != nil {
		return err
	}
	c := e.newClient(e.random.fork())
	defer c.disconnect()
	return e.await("every key is read", func() string {
		for _, m := range e.all() {
			if c.connect(m); c.get(keyNames(0, allKeys)...) != nil {
				return "a get through " + m.name + " fails"
			}
		}
		return ""
	})
}

// cycle hibernates within a limit and resumes on new machines. It fails unless the cluster has used its log, or not.
func (e *episode) cycle(limit time.Duration, fromLog bool) error {
	name, err := e.stopWithin(limit)
	if err == nil {
		err = e.replaceAll()
	}
	if err == nil && backup.IsTail(name) != fromLog {
		err = fmt.Errorf("the cluster has resumed from %s", name)
	}
	return err
}

// change sets two thirds of the keys through a machine and deletes the others.
func (e *episode) change(m *machine, first, end int) { e.changeWith(e.random, m, first, end) }

// changeWith is change for a goroutine that has dice of its own.
func (e *episode) changeWith(random dice, m *machine, first, end int) {
	c := e.newClient(random.fork())
	defer c.disconnect()
	c.connect(m)
	for _, key := range keyNames(first, end) {
		if random.chance(33) {
			c.write(history.Op{Kind: history.Deleted, Key: key})
		} else {
			c.set(key, 0)
		}
	}
}

// fillSnapshot writes every key and waits until a snapshot has them. It needs a short KAI_BACKUP_INTERVAL.
func (e *episode) fillSnapshot() error {
	e.setAll(e.all()[0])
	return e.awaitKnownSnapshot(time.Now())
}

// awaitKnownSnapshot waits until every node knows a snapshot with a later cut. A story begins when the bucket has the
// first snapshot, but a node can close the log only once it has seen one there.
func (e *episode) awaitKnownSnapshot(after time.Time) error {
	return e.await("every node knows a snapshot", func() string {
		for _, m := range e.all() {
			if !m.running().Data().Archiver.Newest().After(after) {
				return m.name + " knows none"
			}
		}
		return ""
	})
}

// stallProver makes the bucket stop answering the first node that reads the log, which is the prover.
func (e *episode) stallProver() {
	var cutOff atomic.Bool
	for _, m := range e.all() {
		m.outages.chosen.Store(new(func(r simbucket.Request) simbucket.Fault {
			if r.Op == simbucket.Read && strings.HasPrefix(r.Key, "log/") && !cutOff.Swap(true) {
				m.outages.silent.Add(1)
			}
			return simbucket.None
		}))
	}
}

func frequentSnapshots(p *Plan) { p.BackupInterval = time.Minute }

func distantBucket(p *Plan) { p.BucketLatency = 100 * time.Millisecond }

// slowLoads makes resumed nodes serve, and hibernate again, before they have loaded the base.
func slowLoads(p *Plan) { p.LoadTime = 20 * time.Second }

// rareRounds leaves nearly all changes to the closing round.
func rareRounds(p *Plan) { p.BackupContinuous = time.Minute }

// withoutRepair also leaves replicas as they are until a round reads the keys on which they differ.
func withoutRepair(p *Plan) {
	rareRounds(p)
	p.Tune = func(options any) {
		if task, ok := options.(*member.Task); ok && task.Name == "repair" {
			task.Run = nil
		}
	}
}

// tailStory is a story that mutants replay.
type tailStory struct {
	change func(*Plan)
	play   func(*episode) error
}

var tailStories = map[string]tailStory{
	"writes and deletions": {frequentSnapshots, func(e *episode) error {
		if err := e.fillSnapshot(); err != nil {
			return err
		}
		e.change(e.all()[0], 0, 60)
		e.sleep(12 * time.Second)
		e.change(e.all()[1], 30, 90)
		return e.cycle(3*time.Second, true)
	}},
	"shutdown delay": {func(p *Plan) { p.ShutdownDelay, p.Size = 15*time.Second, 5 }, func(e *episode) error {
		e.setAll(e.all()[0])
		e.sleep(time.Minute) // the last machines receive their partitions
		return e.cycle(3*time.Second, true)
	}},
	"a notice and a signal": {nil, func(e *episode) error {
		e.setAll(e.all()[0])
		for _, m := range e.all() {
			m.notice.by = time.Now().Add(2 * time.Minute)
			close(m.notice.noticed)
		}
		e.sleep(5 * time.Second)
		return e.cycle(3*time.Second, true)
	}},
	"flush": {func(p *Plan) { frequentSnapshots(p); slowLoads(p) }, func(e *episode) error {
		if err := e.fillSnapshot(); err != nil {
			return err
		}
		e.change(e.all()[0], 0, 30)
		e.flushThrough(e.all()[0], 0)
		e.change(e.all()[1], 20, 40)
		return e.cycle(3*time.Second, true)
	}},
	"flush of what the base and the tail both hold": {
		frequentSnapshots, func(e *episode) error {
			due := time.Now().Truncate(e.BackupInterval).Add(e.BackupInterval)
			e.sleep(time.Until(due) - 5*time.Second) // a tail begins a little before its base's cut
			err := e.fillSnapshot()
			if err == nil {
				err = e.withoutSnapshots(func() error {
					e.flushThrough(e.all()[0], 0)
					return e.cycle(3*time.Second, true)
				})
			}
			if err != nil {
				return err
			}
			e.together(e.all(), 0, func(m *machine) { m.shutDown(e.ample()) })()
			return e.replaceAll()
		},
	},
	"delayed flush across two hibernations": {slowLoads, func(e *episode) error {
		e.setAll(e.all()[0])
		e.flushThrough(e.all()[0], 2*time.Minute)
		err := e.withoutSnapshots(func() error {
			return errors.Join(e.cycle(3*time.Second, true), e.cycle(3*time.Second, true))
		})
		e.sleep(3 * time.Minute)
		return err
	}},
	"generations without a snapshot": {slowLoads, func(e *episode) error {
		e.all()[0].terminate(e.ample()) // later epochs have higher ballots than the next generation's
		if err := e.awaitReady(e.launch(1, time.Second)...); err != nil {
			return err
		}
		if err := e.awaitHealthy(); err != nil {
			return err
		}
		e.sleep(time.Minute)
		return e.withoutSnapshots(func() (err error) {
			for i := 0; i < 4 && err == nil; i++ {
				if i == 2 {
					e.flushThrough(e.all()[0], 0)
				}
				e.change(e.all()[0], 0, allKeys-20*i)
				err = e.cycle(3*time.Second, true)
			}
			return err
		})
	}},
	"a node that cannot upload": {rareRounds, func(e *episode) error {
		if err := e.awaitKnownSnapshot(time.Time{}); err != nil {
			return err
		}
		e.setAll(e.all()[0])
		defer during(&e.all()[2].outages.silent)()
		return e.cycle(5*time.Second, true)
	}},
	"a prover that stalls": {distantBucket, func(e *episode) error {
		if err := e.awaitKnownSnapshot(time.Time{}); err != nil {
			return err
		}
		e.setAll(e.all()[0])
		e.stallProver()
		return e.cycle(5*time.Second, true)
	}},
	// With this seed, only the prover has seen the first snapshot, so the others need a final one.
	"a stall in a new cluster": {func(p *Plan) { distantBucket(p); p.Seed = 20 }, func(e *episode) error {
		e.setAll(e.all()[0])
		e.stallProver()
		if _, err := e.stopWithin(e.DrainTimeout); err != nil {
			return err
		}
		return e.replaceAll()
	}},
	"a replica that has missed writes": {withoutRepair, func(e *episode) error {
		m := e.all()
		e.setAll(m[0])
		heal := m[2].losePower()
		e.sleep(5 * time.Second)
		e.change(m[0], 0, allKeys)
		heal()
		for p := m[2].running(); !p.opened() || !p.Mesh.Peer(m[0].running().id).Healthy(); p = m[2].running() {
			if !e.sleep(10 * time.Millisecond) {
				return e.ctx.Err()
			}
		}
		return e.cycle(5*time.Second, true)
	}},
	"journals with a gap": {rareRounds, func(e *episode) error {
		e.setAll(e.all()[0])
		e.killAll()
		for _, m := range e.all() {
			m.restart(0)
		}
		if err := e.awaitReady(e.all()...); err != nil {
			return err
		}
		return e.cycle(10*time.Second, false)
	}},
	"a damaged object": {nil, func(e *episode) error {
		e.sleep(20 * time.Second)
		before := e.bucket.Keys("log/")
		e.setAll(e.all()[0])
		e.sleep(20 * time.Second)
		for _, key := range e.bucket.Keys("log/") {
			if !slices.Contains(before, key) {
				e.bucket.Damage(key, 0.01)
			}
		}
		return e.cycle(10*time.Second, false)
	}},
	"a damaged base":                    {frequentSnapshots, damagedBase},
	"a pack that is lost during a load": {slowLoads, packLostDuringLoad},
	"a lost pack and a late stop":       {slowLoads, lateStopOnDamagedBase(5 * time.Second)},
	"a lost pack and a lone stop":       {slowLoads, lateStopOnDamagedBase(90 * time.Second)},
	"disaster before the first snapshot": {frequentSnapshots, func(e *episode) error {
		if err := e.fillSnapshot(); err != nil {
			return err
		}
		e.change(e.all()[0], 0, 60)
		err := e.withoutSnapshots(func() error {
			err := e.cycle(3*time.Second, true)
			e.change(e.all()[0], 40, 70)
			e.sleep(20 * time.Second)
			e.together(e.all(), 0, (*machine).lose)()
			return err
		})
		if e.launch(e.size, time.Second); err != nil {
			return err
		}
		return e.recover()
	}},
}

// damagedBase makes a partition of a tail's base unavailable for a whole generation. The next one needs the tail too.
func damagedBase(e *episode) error {
	e.setAll(e.all()[0])
	e.sleep(2 * e.BackupInterval)
	e.change(e.all()[0], 0, 60)
	name, err := e.stopWithin(3 * time.Second)
	if err != nil {
		return err
	}
	b := e.refereeBucket.bucket
	base, err := backup.Open(e.ctx, b, backup.BaseOf(name))
	if err != nil {
		return err
	}
	for _, key := range slices.Concat(e.bucket.Keys("log/"), e.bucket.Keys("snapshots/")) { // what could rebuild it
		needed := strings.Contains(key, base.Snapshot)
		if logged, ok := backup.ParseLogName(key); ok && strings.HasPrefix(key, "log/") {
			needed = !logged.Time.Before(base.Cut.Add(-backup.LogOverlap))
		}
		if !needed {
			err = errors.Join(err, b.Delete(e.ctx, key))
		}
	}
	repair := e.damagePartition(base, 0)
	for !e.canRead(base, base.Partitions-1) { // small partitions may all share one frame
		repair()
		repair = e.damagePartition(base, 0)
	}
	for _, m := range e.all() {
		m.destroy()
	}
	if err = errors.Join(err, e.awaitReady(e.launch(e.size, time.Second)...)); err != nil {
		return err
	}
	if withheld, _ := e.all()[0].running().Data().Quarantine.Counts(); withheld == 0 || !backup.IsTail(name) {
		return fmt.Errorf("%d partitions of %s are withheld", withheld, name)
	}
	e.together(e.all(), 0, func(m *machine) { m.shutDown(e.ample()) })()
	repair()
	return e.replaceAll()
}

// packLostDuringLoad stops a cluster that can neither finish its load nor take a snapshot. Once the packs are back, the
// next generation has every write.
func packLostDuringLoad(e *episode) error {
	return e.withoutPacksDuringLoad(func() error {
		_, err := e.stopWithin(3 * time.Second)
		return err
	})
}

// lateStopOnDamagedBase stops the last machine a while after the others have recorded a tail without its packs.
func lateStopOnDamagedBase(after time.Duration) func(*episode) error {
	return func(e *episode) error {
		return e.withoutPacksDuringLoad(func() error {
			m, before := e.all(), len(e.journal.String())
			others := e.together(m[:2], 0, func(m *machine) { m.shutDown(e.ample()) })
			e.sleep(after)
			recorded := e.hibernatedWith()
			m[2].shutDown(e.ample())
			others()
			switch logged := e.journal.String()[before:]; {
			case !backup.IsTail(recorded):
				return fmt.Errorf("the others have recorded %q", recorded)
			case strings.Contains(logged, "holds every acknowledged write"):
				return errors.New("a node has called the writes safe")
			case strings.Count(logged, "keep the data directories and restart") != len(m):
				return errors.New("a node has not asked to keep its disk")
			}
			return nil
		})
	}
}

// withoutPacksDuringLoad calls stop while a resumed cluster has loaded nothing and the bucket lacks all packs.
func (e *episode) withoutPacksDuringLoad(stop func() error) error {
	e.setAll(e.all()[0])
	e.together(e.all(), 0, func(m *machine) { m.shutDown(e.ample()) })()
	load := during(&e.outages.slowLoad)
	if err := e.replaceAll(); err != nil {
		return err
	}
	e.change(e.all()[0], 0, 60)
	b, packs := e.refereeBucket.bucket, map[string][]byte{}
	for _, key := range e.bucket.Keys("packs/") {
		content, err := b.ReadAll(e.ctx, key)
		if packs[key] = content; errors.Join(err, b.Delete(e.ctx, key)) != nil {
			return fmt.Errorf("cannot remove %s", key)
		}
	}
	err := stop()
	for key, content := range packs {
		err = errors.Join(err, b.WriteAll(e.ctx, key, content, nil))
	}
	if load(); err != nil {
		return err
	}
	return e.replaceAll()
}

// withoutSnapshots keeps snapshots from being completed during a part of a story.
func (e *episode) withoutSnapshots(part func() error) error {
	defer during(&e.outages.noParts)()
	return part()
}

func TestHibernationFromTheLog(t *testing.T) {
	for name, story := range tailStories {
		t.Run(name, func(t *testing.T) { tell(t, story.change, story.play) })
	}
}

// The machines are killed later and later after SIGTERM, until they have time to exit. A step is shorter than a request
// to the bucket with STEP=15 (milliseconds).
func TestKillAtEveryPointOfAHibernation(t *testing.T) {
	step := time.Duration(setting(t, "STEP", 400)) * time.Millisecond
	tell(t, func(p *Plan) { p.LoadTime = time.Second }, func(e *episode) error {
		outcomes := map[string]int{}
		for after := time.Duration(0); outcomes["snapshot"] == 0; after += step {
			e.change(e.all()[0], 0, allKeys)
			e.signal(e.all()...)
			e.sleep(after)
			e.killAll()
			outcome, name := "snapshot", e.hibernatedWith()
			switch {
			case name == "":
				outcome = "nothing"
			case backup.IsTail(name):
				outcome = "tail"
			}
			if outcomes[outcome]++; name == "" || outcomes[outcome]%3 == 2 {
				for _, m := range e.all() {
					m.restart(0)
				}
			} else if err := e.replaceAll(); err != nil {
				return err
			}
			if err := e.awaitHealthy(); err != nil {
				return fmt.Errorf("killed after %s with %s: %w", after, outcome, err)
			}
			e.sleep(20 * time.Second) // the journals' gaps close
		}
		if outcomes["nothing"] == 0 || outcomes["tail"] == 0 {
			return fmt.Errorf("the kills have missed a phase: %v", outcomes)
		}
		return nil
	})
}
