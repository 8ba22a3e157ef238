package fleet

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cli/backupctl"
	"kai/node/record"
)

// In these stories a seal could drop a delayed flush. It may do so only if a replacement of the flush can be lost.

var errFlushDropped = errors.New("a value has outlived an acknowledged flush")

var flushStories = []recoveryStory{{
	name: "it falls due while the cluster stops", mutants: []string{"lost.DueFlush"}, symptom: errFlushDropped.Error(),
	plan: func(p *Plan) { p.Hibernate, p.AutoRecover = false, 0 },
	tell: func(s *stage) error {
		flushed := s.awaitedFlush(10 * time.Second)
		time.AfterFunc(30*time.Second, during(&s.outages.down)) // the final snapshot waits
		s.together(s.all(), 0, func(m *machine) { m.terminate(s.ample()) })()
		return inOrder(s.sealLost, s.replaceAll, flushed)
	},
}, {
	name:    "it falls due during a hibernation, and the next generation is lost before it serves",
	mutants: []string{"lost.DueFlush", "lost.DueBeforeRegistration"}, symptom: errFlushDropped.Error(),
	tell: func(s *stage) error {
		flushed := s.awaitedFlush(time.Minute)
		s.together(s.all(), 0, func(m *machine) { m.terminate(s.ample()) })()
		s.sleep(2 * time.Minute)
		s.launch(3, time.Second)
		registration := func(key string) bool { return strings.HasSuffix(key, "2/FOUNDED") }
		for !slices.ContainsFunc(s.bucket.Keys("clusters/"), registration) && s.sleep(time.Millisecond) {
		}
		s.loseAll()
		s.launch(3, time.Second)
		return inOrder(s.recovered, flushed)
	},
}, {
	name: "a hibernated cluster is sealed as lost", mutants: []string{"lost.PassOn"}, symptom: errFlushDropped.Error(),
	tell: func(s *stage) error {
		flushed := s.awaitedFlush(2 * time.Minute)
		s.together(s.all(), 0, func(m *machine) { m.terminate(s.ample()) })()
		return inOrder(s.sealLost, s.replaceAll, s.hasWitness, flushed)
	},
}, {
	name: "a running cluster is sealed", mutants: []string{"lost.PassOn"}, symptom: errFlushDropped.Error(),
	tell: func(s *stage) error {
		flushed := s.awaitedFlush(3 * time.Minute)
		seal := func() error {
			options := backupctl.SealOptions{Confirm: clusterName, Wait: time.Minute}
			_, err := (&ledger{episode: s.episode}).operator().Seal(s.ctx, options)
			return err
		}
		return inOrder(seal, s.replaceAll, s.hasWitness, flushed)
	},
}, {
	name: "the register keeps its quorum", mutants: []string{"lost.PassOn"}, symptom: errFlushDropped.Error(),
	plan: fiveMachines,
	tell: func(s *stage) error {
		if err := s.awaitHealthy(); err != nil {
			return err
		}
		flushed := s.awaitedFlush(flushDelay)
		return inOrder(func() error { return s.losePair(false) }, s.recovered, s.hasWitness, flushed)
	},
}, {
	name:    "the register loses its quorum, so a replacement may be lost",
	mutants: []string{"recovery.KeepsRegister"}, symptom: errFlushed.Error(), plan: fiveMachines,
	tell: func(s *stage) error {
		if err := s.awaitHealthy(); err != nil {
			return err
		}
		outlives := s.scheduleFlush()
		s.sleep(3 * s.BackupContinuous)
		if err := s.losePair(true); err != nil {
			return err
		}
		return inOrder(s.recovered, outlives)
	},
}}

// awaitedFlush stores a witness and schedules a flush. flushed waits until that is due, and fails if the witness is
// still there.
func (s *stage) awaitedFlush(delay time.Duration) (flushed func() error) {
	_, err := s.exchange("ms witness 1\r\nx")
	s.flushThrough(s.all()[0], delay)
	due := time.Now().Add(delay)
	return func() error {
		if err != nil {
			return err
		}
		s.sleep(max(0, time.Until(due)) + 15*time.Second)
		reply, err := s.exchange("mg witness")
		if err == nil && reply != "EN" {
			return errFlushDropped
		}
		return err
	}
}

func (s *stage) hasWitness() error {
	reply, err := s.exchange("mg witness")
	if err == nil && reply != "HD" {
		return fmt.Errorf("the flush has run before it was due: the witness is %q", reply)
	}
	return err
}

// sealLost runs kai backup seal --lost on a cluster that has stopped without losing a write.
func (s *stage) sealLost() error {
	operator := backupctl.Controller{Bucket: s.refereeBucket.bucket}
	_, err := operator.SealLost(s.ctx, backupctl.SealLostOptions{Cluster: clusterName, Confirm: clusterName})
	return err
}

// losePair replaces two members of a partition. The partition of the flush register loses its quorum too, or not.
func (s *stage) losePair(withRegister bool) error {
	_, configurations := s.newest()
	home := configurations[ring.PartitionOf(ring.Hash(record.CutoffKey()), s.Partitions)]
	for _, c := range configurations {
		for i, first := range c.Members {
			pair := []ring.NodeID{first, c.Members[(i+1)%len(c.Members)]}
			if (home.Has(pair[0]) && home.Has(pair[1])) != withRegister {
				continue
			}
			for _, m := range s.all() {
				if slices.Contains(pair, m.running().id) {
					m.lose()
				}
			}
			s.launch(2, time.Second)
			return nil
		}
	}
	return errors.New("the story needs partitions with different members")
}

func TestSealKeepsADelayedFlush(t *testing.T) { tellRecoveries(t, flushStories) }

func TestMutantSealDropsADelayedFlush(t *testing.T) {
	for _, story := range flushStories {
		for _, name := range story.mutants {
			t.Run(name+" when "+story.name, func(t *testing.T) { story.catch(t, story.symptom, nil, name) })
		}
	}
}
