package fleet

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"kai/node/internal/cli/backupctl"
	"kai/node/internal/test/fleet/history"
)

// These are the longer stories of recoveryStories.

var errFlushed = errors.New("a flush has run after the recovery")

// flushDelay outlasts the recoveries of a story.
const flushDelay = 6 * time.Minute

// exchange sends a command that the history does not record, and returns the first line of the reply.
func (s *stage) exchange(command string) (string, error) {
	c := s.newClient(s.random.fork())
	defer c.disconnect()
	c.connect(s.all()[0])
	return c.ask(command)
}

// scheduleFlush stores a witness and schedules a flush. The history allows a recovery to keep or to drop a flush that
// is not due, so outlives looks at the witness once it is.
func (s *stage) scheduleFlush() (outlives func() error) {
	_, err := s.exchange("ms witness 1\r\nx")
	s.flushThrough(s.all()[0], flushDelay)
	due := time.Now().Add(flushDelay)
	return func() error {
		if err != nil {
			return err
		}
		s.sleep(max(0, time.Until(due)) + 15*time.Second)
		reply, err := s.exchange("mg witness")
		if err == nil && reply != "HD" {
			err = errFlushed
		}
		return err
	}
}

// sealByHand stops all machines for good, and has an operator choose their final snapshot for the next generation.
func (s *stage) sealByHand() error {
	s.paused.Store(true)
	s.sleep(replyTimeout)
	point := s.now()
	s.together(s.all(), 0, func(m *machine) { m.terminate(s.ample()) })()
	_, err := backupctl.Controller{Bucket: s.refereeBucket.bucket}.SealLost(s.ctx, backupctl.SealLostOptions{
		Cluster: clusterName, Confirm: clusterName, Snapshot: s.hibernatedWith(),
	})
	s.history.AddRecovery(history.Recovery{Point: point, At: s.now()})
	return err
}

var undoneFlush = recoveryStory{
	name: "a delayed flush was undone by an operator",
	tell: func(s *stage) error {
		outlives := s.scheduleFlush()
		err := errors.Join(s.sealByHand(), s.withoutSnapshots(func() error {
			defer s.loseAll()
			return s.awaitReady(s.launch(3, time.Second)...)
		}))
		s.launch(3, time.Second)
		if err = errors.Join(err, s.recovered(), outlives()); err == nil && s.warnedOfFlush() {
			err = errors.New("the recovery warns of a flush that was not pending")
		}
		return err
	},
}

func (s *stage) warnedOfFlush() bool {
	return strings.Contains(s.journal.String(), "the recovery cancels a delayed flush_all")
}

// cancelInheritedFlush loses a resumed generation that has no snapshot of its own, so only its origin has the register.
func (s *stage) cancelInheritedFlush(fromLog bool) error {
	outlives := s.scheduleFlush()
	if !fromLog {
		s.together(s.all(), 0, func(m *machine) { m.terminate(s.ample()) })()
	}
	err := s.withoutSnapshots(func() error {
		defer s.loseAll()
		if fromLog {
			return s.cycle(10*time.Second, true)
		}
		return s.replaceAll()
	})
	s.launch(3, time.Second)
	if err = errors.Join(err, s.recovered(), outlives()); err == nil && !s.warnedOfFlush() {
		err = errors.New("the flush was cancelled without a warning")
	}
	return err
}

var replacedFlush = recoveryStory{
	name: "a delayed flush was replaced after the recovery point",
	tell: func(s *stage) error {
		outlives := s.scheduleFlush()
		s.sleep(3 * s.BackupContinuous)
		heal := during(&s.outages.down)
		s.flushing.Store(false)
		s.flushThrough(s.all()[0], 24*time.Hour)
		s.loseAll()
		heal()
		s.launch(3, time.Second)
		if err := s.recovered(); err != nil {
			return err
		}
		s.together(s.all(), 0, func(m *machine) { m.terminate(s.ample()) })() // the origin still has the register
		return errors.Join(s.replaceAll(), outlives())
	},
}

// restartSlowly begins a second generation, which is registered before its load. Some of its founders cannot load.
func (s *stage) restartSlowly(stalled int) error {
	err := s.sealByHand()
	s.stalled.Store(int32(stalled))
	s.launch(s.Size, time.Second)
	s.sleep(30 * time.Second)
	return err
}

func waitForLoadingFounders(s *stage) error {
	if err := s.restartSlowly(s.Size); err != nil {
		return err
	}
	late := s.launch(1, 0)[0]
	if s.sleep(3 * time.Minute); len(s.decided()) > 0 {
		return errDecided
	}
	s.stalled.Store(0)
	defer late.terminate(s.ample())
	return s.awaitReady(s.all()...)
}

func decideWhileLoading(s *stage) error {
	if err := s.restartSlowly(1); err != nil {
		return err
	}
	_, configurations := s.newest()
	loaded := slices.DeleteFunc(s.all(), func(m *machine) bool {
		return !m.running().opened() || !configurations[0].Has(m.running().id)
	})
	s.together(loaded[:2], 0, (*machine).lose)()
	s.launch(2, time.Second)
	return s.recovered()
}

// outliveLoadedFounders leaves a founder without a slot, through which the replacements join and get none either.
func outliveLoadedFounders(s *stage) error {
	if err := s.restartSlowly(1); err != nil {
		return err
	}
	loaded := slices.DeleteFunc(s.all(), func(m *machine) bool { return !m.running().opened() })
	s.together(loaded, 0, (*machine).lose)()
	if s.launch(len(loaded), time.Second); s.AutoRecover > 0 {
		return s.recovered()
	}
	if err := s.undecided(time.Minute, "run kai backup seal --lost"); err != nil {
		return err
	}
	s.loseAll()
	s.launch(s.Size, time.Second)
	return s.recover()
}

// stallFold returns once a recovery has begun its snapshot, which stays incomplete until heal is called.
func (s *stage) stallFold() (heal func(), err error) {
	began := s.now()
	until := func(done func() bool) {
		for !done() && s.now()-began < 3*s.AutoRecover && s.sleep(100*time.Millisecond) {
		}
	}
	folding := func() bool { return len(s.bucket.Keys("snapshots/recovered-")) > 0 }
	until(func() bool { return len(s.decided()) > 0 })
	heal = during(&s.outages.noParts) // earlier, it would stall the probe
	if until(folding); !folding() {
		return nil, fmt.Errorf("no fold has begun: %s", s.all()[0].reasons())
	}
	s.sleep(time.Second)
	return heal, nil
}

// startOldNodes has new machines recover a cluster that has lost power. Once progress has returned, it starts the old
// ones where they see only each other and a slow bucket. They must not serve.
func (s *stage) startOldNodes(progress func(fresh []*machine) error) error {
	s.generations.forsaken.Store(true)
	old, powers := s.all(), []func(){}
	for _, m := range old {
		powers = append(powers, m.losePower())
	}
	if err := progress(s.launch(3, time.Second)); err != nil {
		return err
	}
	defer s.split(old)()
	for i, m := range old {
		time.AfterFunc(3500*time.Millisecond, during(&m.outages.silent))
		powers[i]()
	}
	for range 60 {
		if s.sleep(100 * time.Millisecond); s.stores(old[0], keyName(0)) {
			return errServed
		}
	}
	return nil
}

// restartAfterDecision leaves the survivors only their disks to tell that their intact partitions must not serve.
func restartAfterDecision(s *stage) error {
	if err := s.loseSomePartitions(); err != nil {
		return err
	}
	fold, err := s.stallFold()
	if err != nil {
		return err
	}
	bucket := during(&s.outages.down)
	for _, m := range s.all() {
		said := m.reasons() + "; " + m.running().Lifecycle.Status().Lifecycle.Reason
		if strings.Contains(said, "seal") {
			return fmt.Errorf("there is no seal yet, but %s says: %s", m, said)
		}
		m.losePower()()
	}
	s.sleep(30 * time.Second)
	for _, key := range keyNames(0, 24) {
		if s.stores(s.all()[0], key) {
			return errors.New("a node serves after it has seen the decision")
		}
	}
	fold()
	bucket()
	return s.recovered()
}

// loseDeciderDuringFold loses n machines, and then the one that has decided, while its snapshot is incomplete.
func (s *stage) loseDeciderDuringFold(n int) error {
	s.together(s.all()[:n], 0, (*machine).lose)()
	s.launch(n, time.Second)
	heal, err := s.stallFold()
	if err != nil {
		return err
	}
	d, err := s.decided()[0].Decision(s.ctx, s.refereeBucket.bucket)
	i := slices.IndexFunc(s.all(), func(m *machine) bool { return string(m.running().id) == d.By })
	if err != nil || i < 0 || s.generations.sealed.Load() > 0 {
		return fmt.Errorf("the decider %q is not folding: %v", d.By, err)
	}
	s.all()[i].lose()
	heal()
	s.launch(1, time.Second)
	return s.recovered()
}
