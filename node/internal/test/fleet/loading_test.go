package fleet

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/load"
	"kai/node/internal/test/fleet/history"
	"kai/node/internal/test/fleet/simbucket"
)

// loadingStory happens to a resumed cluster that serves, but has loaded nothing until it calls load.
type loadingStory struct {
	name string
	tell func(e *episode, load func()) error
	// Each of these mutants makes the history not linearizable.
	mutants []string
	// uncopied: the story depends on reads of the bucket, which a local copy would spare.
	uncopied bool
}

var loadingStories = []loadingStory{
	{name: "clients use it", tell: useWhileLoading, mutants: []string{"origin.OriginRead", "origin.OriginBelow"}},
	{name: "the bucket fails", tell: failBucketWhileLoading, mutants: []string{"origin.OriginUnavailable"},
		uncopied: true},
	{name: "a machine misses writes", tell: missWritesWhileLoading},
	{name: "all machines lose power", tell: crashWhileLoading, mutants: []string{"load.StayDeferred"}},
	{name: "it hibernates", tell: hibernateWhileLoading, mutants: []string{"origin.OriginScan"}},
	{name: "it hibernates from its log", tell: cycleWhileLoading},
	{name: "machines are replaced", tell: replaceWhileLoading, mutants: []string{"origin.OriginScan"}},
	{name: "all keys are flushed", tell: flushWhileLoading},
	{name: "a pack turns out damaged", tell: damageWhileLoading, uncopied: true},
	{name: "a machine is lost while a pack is damaged", tell: replaceOverDamage, uncopied: true},
	{name: "an old disk returns", tell: keepOldDiskWhileLoading},
}

func TestServingWhileLoading(t *testing.T) {
	for _, s := range loadingStories {
		t.Run(s.name, func(t *testing.T) { tell(t, quickLoads, s.play) })
		if !s.uncopied {
			t.Run(s.name+" with a faulty copy", func(t *testing.T) { tell(t, faultyCopies, s.play) })
		}
	}
}

func TestLoadingMutants(t *testing.T) {
	for _, s := range loadingStories {
		for _, name := range s.mutants {
			t.Run(name+" when "+s.name, func(t *testing.T) { catch(t, notLinearizable, quickLoads, s.play, name) })
		}
	}
}

// Without a log, only a final snapshot saves the writes. It must not have to wait for a load.
func TestShortNoticeAfterAResumeWithoutContinuousBackup(t *testing.T) {
	tell(t, func(p *Plan) { p.BackupContinuous, p.LoadTime = 0, time.Millisecond }, func(e *episode) error {
		e.setAll(e.all()[0])
		defer during(&e.outages.slowLoad)()
		if err := e.cycle(10*time.Second, false); err != nil {
			return err
		}
		e.change(e.all()[0], 0, 60)
		return e.cycle(10*time.Second, false)
	})
}

// Only a hibernation closes the log. Any other stop depends on its final snapshot, as if there were no log.
func TestShortNoticeAfterARecoveryWithoutHibernation(t *testing.T) {
	tell(t, func(p *Plan) { rareRounds(p); p.Hibernate, p.LoadTime = false, time.Millisecond }, func(e *episode) error {
		e.setAll(e.all()[0])
		e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
		defer during(&e.outages.slowLoad)()
		e.launch(e.size, time.Second)
		if err := errors.Join(e.recover(), e.awaitReady(e.all()...)); err != nil {
			return err
		}
		e.change(e.all()[0], 0, 60)
		founding, _ := e.newest()
		e.together(e.all(), 0, func(m *machine) { m.shutDown(10 * time.Second) })()
		_, newest, err := backup.Begun(e.ctx, e.refereeBucket.bucket, founding.ClusterID, map[string]bool{})
		if err == nil && (newest == nil || !strings.HasPrefix(newest.Snapshot, "final-")) {
			err = errors.New("the last writes are not in the bucket: the newest snapshot is not a final one")
		}
		for _, m := range e.all() {
			m.restart(0)
		}
		return err
	})
}

// quickLoads makes resumed nodes serve before they load, and leaves it to the story to hold the load back.
func quickLoads(p *Plan) { p.LoadTime = time.Millisecond }

func faultyCopies(p *Plan) { quickLoads(p); p.Copies, p.CopyFaults, p.Cached = true, 50, true }

func TestCopyServesWithoutTheBucket(t *testing.T) {
	story := loadingStory{tell: func(e *episode, load func()) error {
		e.sleep(5 * time.Second)
		defer during(&e.outages.down)()
		err := errors.Join(e.through(e.all()[0], changeHalf), e.through(e.all()[1], getAll))
		load()
		return errors.Join(err, e.await("the load ends", func() string {
			if e.all()[0].running().Admin.LocalStatus().Loading != nil {
				return "it is under way"
			}
			return ""
		}))
	}}
	tell(t, func(p *Plan) { quickLoads(p); p.Copies = true }, story.play)
}

// quietLoads has no other clients, whose reads would fill caches and repair replicas.
func quietLoads(p *Plan) { quickLoads(p); p.Quiet, p.Cached = true, true }

func TestColdGetTakesOneBucketRequest(t *testing.T) {
	story := loadingStory{tell: func(e *episode, load func()) error {
		defer load()
		const gets = 40
		var reads atomic.Int64
		e.outages.chosen.Store(new(func(r simbucket.Request) simbucket.Fault {
			if r.Op == simbucket.Read && strings.HasPrefix(r.Key, "packs/") {
				reads.Add(1)
			}
			return simbucket.None
		}))
		e.sleep(5 * time.Second)
		before := reads.Load()
		err := e.through(e.all()[0], func(c *client) (err error) {
			for i := range gets {
				err = errors.Join(err, c.get(keyName(i)))
			}
			return err
		})
		if n := reads.Load() - before; n == 0 || n > gets*12/10 {
			return fmt.Errorf("%d gets took %d reads of packs", gets, n)
		}
		return err
	}}
	tell(t, quietLoads, story.play)
}

func TestOriginDigestMutant(t *testing.T) {
	catchForced(t, notLinearizable, quietLoads, loadingStory{tell: missWritesWhileLoading}.play, "origin.OriginDigest")
}

// readLayers resumes from a snapshot in which half of the keys have a newer layer.
func readLayers(e *episode) error {
	if err := errors.Join(e.writeColdKeys(), e.fillSnapshotNow()); err != nil {
		return err
	}
	if err := errors.Join(e.through(e.all()[0], changeHalf), e.snapshotNow()); err != nil {
		return err
	}
	e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
	defer during(&e.outages.slowLoad)()
	if err := e.awaitReady(e.launch(3, time.Second)...); err != nil {
		return err
	}
	return e.through(e.all()[1], getAll)
}

func TestColdGetsOfLayers(t *testing.T) { tell(t, quietLoads, readLayers) }

func TestOldestLayerMutant(t *testing.T) {
	catchForced(t, notLinearizable, quietLoads, readLayers, "backup.NewestLayerFirst")
}

func TestUncheckedCopyMutant(t *testing.T) {
	const broken = "a faulty copy fails requests"
	story := loadingStory{tell: func(e *episode, load func()) error {
		defer load()
		if e.sleep(5 * time.Second); e.through(e.all()[1], getAll) != nil {
			return errors.New(broken)
		}
		return nil
	}}
	allWrong := func(p *Plan) { faultyCopies(p); p.CopyFaults, p.Quiet = 100, true }
	t.Run("without it", func(t *testing.T) { tell(t, allWrong, story.play) })
	catchForced(t, broken, allWrong, story.play, "backup.TrustsCopy")

	holes := func(p *Plan) {
		quietLoads(p)
		p.Tune = tune(func(o *load.Options) {
			o.Scratch = func() (load.Scratch, error) { return holeyFile{new(scratchFile)}, nil }
		})
	}
	t.Run("holes without it", func(t *testing.T) { tell(t, holes, story.play) })
	catchForced(t, broken, holes, story.play, "backup.TrustsIndexFile")
}

// holeyFile has lost all that was written to it, and reports no error.
type holeyFile struct{ *scratchFile }

func (holeyFile) ReadAt(p []byte, _ int64) (int, error) {
	clear(p)
	return len(p), nil
}

func (s loadingStory) play(e *episode) error {
	e.setAll(e.all()[0])
	e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
	load := during(&e.outages.slowLoad)
	if err := e.awaitReady(e.launch(3, time.Second)...); err != nil {
		return err
	}
	for _, m := range e.all() {
		if status := m.running().Admin.LocalStatus().Loading; status == nil || status.LoadedPartitions > 0 {
			return fmt.Errorf("%s reports the progress %+v", m, status)
		}
	}
	return s.tell(e, load)
}

// through runs commands on a connection to m.
func (e *episode) through(m *machine, commands func(*client) error) error {
	c := e.newClient(e.random.fork())
	defer c.disconnect()
	c.connect(m)
	return commands(c)
}

func getAll(c *client) error { return c.get(keyNames(0, allKeys)...) }

// changeHalf replaces and deletes keys, and leaves the others as the snapshot has them.
func changeHalf(c *client) error {
	for i := 0; i < allKeys; i += 4 {
		if !c.set(keyName(i), 0) || !c.write(history.Op{Kind: history.Deleted, Key: keyName(i + 1)}) {
			return errors.New("a write has failed during the load")
		}
	}
	return nil
}

func useWhileLoading(e *episode, load func()) error {
	defer load()
	err := errors.Join(e.through(e.all()[0], changeHalf), e.through(e.all()[1], getAll))
	if e.sleep(time.Minute); e.now()-e.recoveryPoint() > 4*e.BackupContinuous {
		return errors.New("continuous backup has stopped during the load")
	}
	return err
}

func failBucketWhileLoading(e *episode, load func()) error {
	defer load()
	if err := e.through(e.all()[0], changeHalf); err != nil {
		return err
	}
	defer during(&e.outages.down)()
	if e.through(e.all()[1], getAll) == nil {
		return errors.New("keys were read without the bucket")
	}
	return e.through(e.all()[2], func(c *client) error { return c.get(keyName(hotKeys), keyName(hotKeys+1)) })
}

func crashWhileLoading(e *episode, load func()) error {
	defer load()
	err := e.through(e.all()[0], changeHalf)
	e.together(e.all(), 0, func(m *machine) { m.losePower()() })()
	e.sleep(20 * time.Second)
	return errors.Join(err, e.through(e.all()[1], getAll))
}

// missWritesWhileLoading reads through a replica that still has the snapshot's values, beside two that have newer ones.
func missWritesWhileLoading(e *episode, load func()) error {
	defer load()
	restart := e.all()[0].losePower()
	err := e.through(e.all()[1], changeHalf)
	e.together(e.all()[1:], 0, func(m *machine) { m.losePower()() })() // they forget their hints
	restart()
	e.sleep(20 * time.Second)
	return errors.Join(err, e.through(e.all()[0], getAll))
}

func hibernateWhileLoading(e *episode, load func()) error {
	err := e.through(e.all()[0], changeHalf)
	time.AfterFunc(20*time.Second, load)
	e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
	return errors.Join(err, e.awaitReady(e.launch(3, time.Second)...))
}

// cycleWhileLoading passes three generations of which none loads anything, so each depends on the tail of its log.
func cycleWhileLoading(e *episode, load func()) error {
	defer load()
	for first := 0; first < 64; first += 32 {
		e.change(e.all()[0], first, first+40)
		if err := e.cycle(3*time.Second, true); err != nil {
			return err
		}
	}
	return crashWhileLoading(e, func() {})
}

// replaceWhileLoading loses one founder and stops the others, so that only what has moved remains.
func replaceWhileLoading(e *episode, load func()) error {
	founders := e.all()
	err := e.through(founders[0], changeHalf)
	founders[0].lose()
	time.AfterFunc(e.ReplaceAfter+30*time.Second, load)
	err = errors.Join(err, e.awaitReady(e.launch(1, time.Second)...))
	for _, m := range founders[1:] {
		err = errors.Join(err, e.awaitReady(e.launch(1, time.Second)...))
		m.terminate(e.ample())
	}
	return err
}

func flushWhileLoading(e *episode, load func()) error {
	defer load()
	e.flushThrough(e.all()[0], 0)
	e.sleep(5 * time.Second)
	return errors.Join(e.through(e.all()[1], changeHalf), e.through(e.all()[2], getAll))
}

// damageOrigin changes keys, and then damages a partition of the snapshot that is loading, beyond any rebuild.
func damageOrigin(e *episode) (repair func(), err error) {
	origin, err := backup.Open(e.ctx, e.refereeBucket.bucket, e.all()[0].running().Data().Founding.Snapshot)
	if err != nil {
		return nil, err
	}
	err = e.through(e.all()[0], changeHalf)
	for _, key := range e.bucket.Keys("log/" + origin.Cluster) { // it would rebuild the partition
		err = errors.Join(err, e.refereeBucket.bucket.Delete(e.ctx, key))
	}
	return e.damagePartition(origin, 1), err
}

func damageWhileLoading(e *episode, load func()) error {
	repair, err := damageOrigin(e)
	if err != nil {
		return err
	}
	defer repair()
	load()
	e.sleep(time.Minute)
	_ = e.through(e.all()[1], getAll) // it may fail, but not miss
	if reasons := e.all()[0].reasons(); !strings.Contains(reasons, "kai backup salvage") {
		return fmt.Errorf("the node does not name the fix: %q", reasons)
	}
	return nil
}

// replaceOverDamage loses a member of a partition that cannot move. Its replacement must not be ready, because a
// rollout would then stop the other members, which have acknowledged writes.
func replaceOverDamage(e *episode, load func()) error {
	repair, err := damageOrigin(e)
	if err != nil {
		return err
	}
	load()
	e.all()[0].lose()
	newcomer := e.launch(1, 0)[0]
	e.sleep(e.ReplaceAfter + 2*time.Minute)
	ready, reasons := newcomer.ready.Load(), newcomer.reasons()
	repair()
	if ready || !strings.Contains(reasons, "kai doctor") {
		return fmt.Errorf("the new node must wait and point to the cause, but its reasons are %q", reasons)
	}
	return e.awaitReady(newcomer)
}

// keepOldDiskWhileLoading adds a node that has nothing to load itself, like one that has set its data aside.
func keepOldDiskWhileLoading(e *episode, load func()) error {
	newcomer := e.launch(1, 0)[0]
	freed := func() bool {
		e.mu.Lock()
		defer e.mu.Unlock()
		return e.events[freedEvent+newcomer.name] > 0
	}
	e.sleep(time.Minute)
	early := freed()
	if load(); early {
		return errors.New("old data was deleted before anybody had read the snapshot")
	}
	return e.await("the old data is deleted", func() string {
		if !freed() {
			return "it is still needed"
		}
		return ""
	})
}
