package drain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
)

// tailAttempts bounds the tries to record the log's tail. A later one may find more nodes suspended.
const tailAttempts = 3

// Tail asks for the log's tail to be uploaded and recorded for a hibernation.
type Tail struct {
	Number uint32
	// Suspended are the nodes that have joined the hibernation. They block every quorum.
	Suspended map[ring.NodeID]bool
	// Own reports whether a partition is this node's to upload. It uploads the others too if they stall for StepIn.
	Own    func(partition int) bool
	StepIn time.Duration
}

// lastToStop reports whether every node is stopping and the cluster will hibernate. Load balancers then have nowhere
// to send clients, so the shutdown delay would only use up the time before the nodes are killed. A cloud's
// notice without a signal leaves time to wait for replacements.
func (s *stop) lastToStop() bool {
	if _, _, noticed := s.o.Cloud.Notice(); noticed && s.signalled.IsZero() {
		return false
	}
	for _, a := range s.risk.answers {
		if a.stance == staying {
			return false
		}
	}
	return s.wantsSnapshot() && s.wantsHibernation()
}

// recordTail makes the cluster resumable from its log, if that can be proven complete. It takes at most half of the
// time that is left, because a snapshot is needed otherwise.
func (s *stop) recordTail(ctx context.Context) {
	if s.c.Log == nil {
		return
	}
	limit := time.Now().Add(min(time.Until(s.deadline()), s.o.Timeout) / 2)
	var err, unsafe error
	var verified atomic.Value // the base of this node's tail; supervise may abandon the work that sets it
	for attempt := 0; attempt < tailAttempts && !s.hibernated(); attempt++ {
		if attempt > 0 && !s.awaitSurvey(ctx) || passed(limit) {
			break
		}
		turn := s.turns()
		t := Tail{
			Number: s.hibernation, Suspended: maps.Clone(s.joined), StepIn: s.o.Timing.Settle,
			Own: func(p int) bool { return turn(p) == 0 },
		}
		err = s.supervise(ctx, func(ctx context.Context) error {
			ctx, cancel := context.WithDeadline(ctx, limit)
			defer cancel()
			base, failed := s.c.Log.Tail(ctx, t)
			if failed == nil {
				verified.Store(base)
			} else if !errors.Is(failed, backup.ErrDamaged) {
				return failed
			}
			_, err := s.current(ctx, s.c)
			return cmp.Or(failed, err)
		})
		if err == nil || errors.Is(err, backup.ErrDamaged) || errors.Is(err, errQuorumBack) {
			break
		}
	}
	if name := s.tail.Load(); name != nil && verified.Load() == backup.BaseOf(*name) {
		s.verdict = new(error) // closing the log has just checked the same
	} else {
		unsafe = s.checkTail(ctx)
	}
	switch {
	case errors.Is(unsafe, backup.ErrDamaged):
		s.o.Logger.Warn("the log's tail is recorded, but it or the snapshot that it extends is damaged; keep the data "+
			"directories unless the final snapshot completes", "hibernation", s.hibernation, "error", unsafe)
	case unsafe != nil:
		s.o.Logger.Warn("the log's tail is recorded, but not verified; keep the data directories unless the final "+
			"snapshot completes", "hibernation", s.hibernation, "error", unsafe)
	case s.hibernated():
		s.resumable = true
		s.o.Logger.Info("the cluster is resumable: the bucket holds every acknowledged write",
			"hibernation", s.hibernation, "after", s.elapsed())
	case err != nil && ctx.Err() == nil:
		s.o.Logger.Warn("cannot hibernate from the continuous backup; the cluster is resumable only once its final "+
			"snapshot is complete", "error", err)
	}
}

// checkTail returns an error if the hibernation has only a tail, and that is not known to be intact. The record alone
// does not prove it: a node that is still loading records a tail despite a missing pack. If the bucket fails, its last
// answer counts.
func (s *stop) checkTail(ctx context.Context) error {
	name := s.tail.Load()
	if name == nil || !s.hibernated() {
		return nil
	}
	// The deadline may have passed, so this may use a part of the time that is reserved for the exit.
	limit := max(s.o.Timing.Exit/3, min(s.o.Timing.Confirm, time.Until(s.deadline())/4))
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := s.c.Hibernations.Check(ctx, *name)
	if err == nil || errors.Is(err, backup.ErrDamaged) {
		s.verdict = &err
	} else if s.verdict == nil {
		return fmt.Errorf("cannot verify %s: %w", *name, err)
	}
	return *s.verdict
}

// awaitSurvey returns after the next survey, or false when ctx has ended.
func (s *stop) awaitSurvey(ctx context.Context) bool {
	for last := s.surveyed; s.surveyed.Equal(last); {
		if !s.tick(ctx) {
			return false
		}
	}
	return true
}
