package drain

import (
	"context"
	"fmt"
	"time"

	"kai/backup"
)

// readBackBriefly runs before a hibernation is recorded. It is short, because a node that is killed meanwhile leaves
// a cluster that only an operator can resume.
func (s *stop) readBackBriefly(ctx context.Context, name string, turn func(int) time.Duration) (damaged bool) {
	if s.idle != nil {
		return s.readBackDue(ctx, name, turn)
	}
	limit := s.o.Timing.StepIn
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/8)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return s.c.Snapshots.ReadBack(ctx, name, turn)
}

// readBackRest runs after a hibernation is recorded. It reads for two thirds of the time that is left, and uses the
// rest to replace damaged packs by a further snapshot, which a resume finds by its name. It ends early if the cluster
// resumes.
func (s *stop) readBackRest(ctx context.Context, number uint32, snapshot string, turn func(int) time.Duration) {
	left := min(time.Until(s.deadline()), s.o.Timeout) // a lifecycle hook may allow days
	working, cancel := context.WithTimeout(ctx, left)
	defer cancel()
	done := background(func() error {
		reading, cancel := context.WithTimeout(working, left*2/3)
		defer cancel()
		// Another node may have completed a repair before this one found its damage.
		for attempt, name := 1, snapshot; s.c.Snapshots.ReadBack(reading, name, turn); attempt++ {
			name = backup.RepairName(snapshot, attempt)
			if err := s.c.Snapshots.FinalIncrement(working, name, turn); err != nil {
				return err
			}
		}
		return nil
	})
	for len(done) == 0 && !passed(s.deadline()) && s.suspension() == number && !s.c.Gate.Ended() && s.tick(ctx) {
	}
	cancel()
	select {
	case err := <-done:
		if err != nil && ctx.Err() == nil && s.suspension() == number {
			s.unrepaired = fmt.Errorf("cannot replace the damaged packs of snapshot %s: %w", snapshot, err)
			s.o.Logger.Error("cannot replace the damaged packs of the hibernation's snapshot; "+
				"keep the data directories until the cluster has resumed", "snapshot", snapshot, "error", err)
		}
	case <-time.After(2 * s.o.Timing.Settle):
	}
}
