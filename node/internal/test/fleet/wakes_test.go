package fleet

import (
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/bucket/archive"
	"kai/node/internal/lifecycle/recovery"
	"kai/node/internal/test/fleet/simbucket"
)

const (
	// killAfter is how long the platform lets a node stop.
	killAfter = 10 * time.Second
	// wakeCycle is the number of wakes after which their kinds repeat.
	wakeCycle = 10
	// objectsPerRecovery stay for good: SEALED, DECIDED and ACKNOWLEDGED.
	objectsPerRecovery = 3
	// noise is by how much a mean may differ because background requests overlap those that are counted.
	noise = 5
)

var wakeGauges = [...]string{
	"bucket objects", "bucket bytes", "stored records", "requests before the first reply",
	"requests before a stop is resumable", "requests of a wake",
}

// sleeper is a platform that starts the group on empty disks for a while, and then has no machines.
type sleeper struct {
	*episode
	requests  atomic.Int64 // to the bucket
	resumable atomic.Int64 // requests when the last hibernation was recorded
	samples   [len(wakeGauges)][]float64
}

func newSleeper(e *episode) *sleeper {
	s := &sleeper{episode: e}
	e.outages.chosen.Store(new(func(r simbucket.Request) simbucket.Fault {
		if n := s.requests.Add(1); r.Op == simbucket.Write && path.Base(r.Key) == "ENTERED" {
			s.resumable.CompareAndSwap(0, n)
		}
		return simbucket.None
	}))
	return s
}

// stopGroup sends SIGTERM to all machines, and removes them when they have exited or the grace period has passed.
func (e *episode) stopGroup(grace time.Duration) error {
	e.together(e.all(), 0, func(m *machine) { m.terminate(grace) })()
	if e.hibernatedWith() == "" {
		return fmt.Errorf("%w %s after SIGTERM", errNotResumable, grace)
	}
	return nil
}

// stayAway lets time pass without machines. The referee forgets all but the last processes, whose stores take memory.
func (e *episode) stayAway(d time.Duration) {
	e.mu.Lock()
	e.processes = slices.Clone(e.processes[max(0, len(e.processes)-e.size):])
	e.mu.Unlock()
	e.emptyUntil.Store(int64(e.now() + d))
	e.sleep(d)
}

// awaitReply returns a client once a machine has answered it.
func (e *episode) awaitReply(m *machine) (*client, error) {
	c := e.newClient(e.random.fork())
	for began := e.now(); e.now()-began < patience && e.sleep(50*time.Millisecond); {
		if c.connect(m); c.get(keyName(0)) == nil {
			return c, nil
		}
	}
	return nil, fmt.Errorf("%s does not answer: %s", m, m.reasons())
}

// use reads and changes some keys, and adds some that have expired by the next wake.
func (s *sleeper) use(c *client) error {
	defer c.disconnect()
	first := s.random.IntN(allKeys - 24)
	if err := c.get(keyNames(first, first+24)...); err != nil {
		return err
	}
	s.change(c.via, first, first+8)
	for range 10 {
		c.openSession()
	}
	return nil
}

// wake runs the group once. Of each cycle's wakes, two outlast the load, and one gets the time to take a snapshot.
func (s *sleeper) wake(number int, lost bool) error {
	outlastsLoad, grace := number%5 == 0, killAfter
	if number%wakeCycle == 3 {
		grace = s.ample()
	}
	load := during(&s.outages.slowLoad)
	began := s.requests.Load()
	c, err := s.awaitReply(s.launch(s.size, 0)[0])
	if err != nil {
		return err
	}
	replied := s.requests.Load()
	if err := errors.Join(s.use(c), s.awaitReady(s.all()...)); err != nil {
		return err
	}
	if lost {
		if err := s.loseAll(); err != nil {
			return err
		}
	}
	if outlastsLoad || grace > killAfter {
		load()
	} else {
		defer load()
	}
	if outlastsLoad {
		if err := errors.Join(s.awaitHealthy(), s.awaitOwnSnapshot()); err != nil {
			return err
		}
	}
	s.sleep(s.random.between(0, 3*time.Second))
	records := s.all()[0].running().storedRecords()
	s.resumable.Store(0)
	stopped := s.requests.Load()
	if err := s.stopGroup(grace); err != nil {
		return err
	}
	objects, bytes, _ := s.bucket.Usage()
	objects -= objectsPerRecovery * int64(s.generations.sealed.Load())
	for i, value := range [len(wakeGauges)]int64{
		objects, bytes, int64(records), replied - began, s.resumable.Load() - stopped, s.requests.Load() - began,
	} {
		s.samples[i] = append(s.samples[i], float64(value))
	}
	return nil
}

func (e *episode) awaitOwnSnapshot() error {
	return e.await("the generation has a snapshot", func() string {
		if e.all()[0].running().Data().Archiver.AwaitsFirstSnapshot() {
			return "it has none"
		}
		return ""
	})
}

// loseAll destroys the machines while they load, and waits until new ones have recovered the cluster.
func (s *sleeper) loseAll() error {
	s.sleep(3 * s.BackupContinuous)
	sealed := s.generations.sealed.Load()
	s.together(s.all(), 0, (*machine).lose)()
	s.launch(s.size, 0)
	if err := errors.Join(s.awaitAutoRecovery(sealed), s.awaitReady(s.all()...)); err != nil {
		return err
	}
	_, err := recovery.Acknowledge(s.ctx, s.refereeBucket.bucket, clusterName)
	return err
}

// census counts the bucket's objects by their top directory.
func (f *fleet) census() map[string]int {
	counts := map[string]int{}
	for _, key := range f.bucket.Keys("") {
		dir, _, _ := strings.Cut(key, "/")
		counts[dir]++
	}
	return counts
}

// serverless is a plan for a group of the given size that serves while it loads, and keeps so many snapshots.
func serverless(size, keep int) func(*Plan) {
	return func(p *Plan) {
		p.Size, p.Replicas, p.Quiet, p.LoadTime = size, size, true, time.Second
		p.Tune = tune(func(o *archive.Options) { o.Keep = keep })
	}
}

// testWakes wakes a group again and again, with about a pause in between. A cluster is lost in every so many wakes.
// The gauges of the last third of the wakes may not exceed those of the third before.
func testWakes(t *testing.T, size, keep, wakes, lossEvery int, pause time.Duration) {
	var s *sleeper
	plan := func(p *Plan) {
		serverless(size, keep)(p)
		p.AutoRecover, p.Cloud = 90*time.Second, true
	}
	tell(t, plan, func(e *episode) error {
		s = newSleeper(e)
		e.setAll(e.all()[0])
		if err := e.stopGroup(e.ample()); err != nil {
			return err
		}
		for number := 1; number <= wakes; number++ {
			e.stayAway(e.random.between(pause*3/4, pause*5/4))
			if err := s.wake(number, number%lossEvery == 7); err != nil {
				return fmt.Errorf("wake %d: %w", number, err)
			}
			if number%(wakes/6) == 0 {
				t.Logf("wake %4d: %v", number, e.census())
			}
		}
		return e.replaceAll()
	})
	if t.Failed() {
		return
	}
	third := wakes / 3 / lossEvery * lossEvery
	for i := range wakeGauges {
		early, late := mean(s.samples[i][wakes-2*third:wakes-third]), mean(s.samples[i][wakes-third:])
		if t.Logf("%s: %.0f, then %.0f", wakeGauges[i], early, late); late > 1.1*early+noise {
			t.Errorf("%s grew from %.0f to %.0f", wakeGauges[i], early, late)
		}
	}
}

func TestWakesLevelOff(t *testing.T) { testWakes(t, 1, 3, 60, wakeCycle, day) }

func TestThousandWakesLevelOff(t *testing.T) {
	if os.Getenv("LARGE") == "" {
		t.Skip("set LARGE=1 to simulate 1,000 wakes")
	}
	t.Run("one node", func(t *testing.T) { testWakes(t, 1, 24, int(setting(t, "WAKES", 1000)), 50, 3*time.Hour) })
	t.Run("three nodes", func(t *testing.T) { testWakes(t, 3, 3, 60, wakeCycle, day) })
}

// returnAfterTheSealIsPruned starts the disks of a hibernated generation of which the bucket has no record any more.
func returnAfterTheSealIsPruned(e *episode) error {
	err := errors.Join(e.stopGroup(e.ample()), e.replaceAll(), e.awaitHealthy())
	if err != nil {
		return err
	}
	old := e.all()
	generation := old[0].running().Data().Founding.Generation
	e.setAll(old[0])
	e.together(old, 0, func(m *machine) { m.shutDown(e.ample()) })()
	for i := 0; i < 4 && err == nil; i++ {
		err = errors.Join(e.replaceAll(), e.awaitHealthy())
		e.setAll(e.all()[0])
		err = errors.Join(err, e.stopGroup(e.ample()))
		e.stayAway(3 * day)
	}
	if err = errors.Join(err, e.replaceAll(), e.awaitHealthy(), e.stopGroup(e.ample())); err != nil {
		return err
	}
	if left := e.bucket.Keys(fmt.Sprintf("clusters/%s/%08d/", clusterName, generation)); len(left) > 0 {
		return fmt.Errorf("%v have not been pruned", left)
	}
	before, logged := e.bucket.Keys("clusters/"), len(e.journal.String())
	e.mu.Lock()
	e.machines = slices.Clone(old)
	e.mu.Unlock()
	for _, m := range old {
		m.restart(0)
	}
	c := e.newClient(e.random.fork())
	for range 60 {
		e.sleep(2 * time.Second)
		if c.connect(old[0]); c.get(keyName(1)) == nil {
			return errServed
		}
	}
	c.disconnect()
	switch {
	case slices.ContainsFunc(old, func(m *machine) bool { return m.running().storedRecords() < allKeys }):
		return errors.New("an old disk has given up its data")
	case !slices.Equal(e.bucket.Keys("clusters/"), before):
		return fmt.Errorf("the old nodes have changed the records to %v", e.bucket.Keys("clusters/"))
	case !strings.Contains(e.journal.String()[logged:], "restart this node with an empty data directory"):
		return errors.New("no old node says what to do")
	}
	return e.replaceAll()
}

// A cluster that is lost before its first snapshot is recovered from its origin and its log.
func TestRecoveryReusesThePacksOfTheOrigin(t *testing.T) {
	tell(t, serverless(1, 1), func(e *episode) error {
		err := errors.Join(e.writeColdKeys(), e.stopGroup(e.ample()))
		load := during(&e.outages.slowLoad)
		if err = errors.Join(err, e.replaceAll(), e.cycle(killAfter, true)); err != nil {
			return err
		}
		e.change(e.all()[0], 0, allKeys)
		e.sleep(3 * e.BackupContinuous)
		e.all()[0].lose()
		load()
		_, before, _ := e.bucket.Usage()
		if err := e.recover(); err != nil {
			return err
		}
		if _, after, _ := e.bucket.Usage(); after-before > coldKeys*coldBytes/4 {
			return fmt.Errorf("the recovery has added %d bytes to %d", after-before, before)
		}
		if err := errors.Join(e.replaceAll(), e.awaitHealthy()); err != nil {
			return err
		}
		if records := e.all()[0].running().storedRecords(); records < coldKeys {
			return fmt.Errorf("%d records are left", records)
		}
		return nil
	})
}

func TestOldDisksOfAPrunedGeneration(t *testing.T) {
	tell(t, serverless(3, 1), returnAfterTheSealIsPruned)
}

// Either rule alone keeps the old disks from serving.
func TestPrunedSealMutant(t *testing.T) {
	catch(t, errServed.Error(), serverless(3, 1), returnAfterTheSealIsPruned,
		"backup.SealMayBePruned", "generation.KnownBucket")
}
