package placement

import (
	"context"
	"errors"
	"slices"
	"time"

	"kai/node/internal/base/ring"
)

const (
	// blockedAfter is how long a pull may keep failing before its move gives up its slot.
	blockedAfter = 30 * time.Second
	// blockedFor is how long other moves then go first.
	blockedFor = 2 * time.Minute
)

// setback is when a partition first failed to move at an epoch.
type setback struct {
	epoch uint32
	since time.Time
}

// pullOrYield pulls p, and undoes the move if its pulls keep failing. Only the node that pulls can tell a blocked move
// from a slow one.
func (m *Mover) pullOrYield(ctx context.Context, p ring.Partition, c ring.Configuration) error {
	err := m.pull(ctx, p, c)
	// A move without a quorum holds no slot, and may continue when its members return.
	failed := err != nil && ctx.Err() == nil && m.o.Configuration(p).Epoch == c.Epoch && m.decidable(c)
	if m.failingFor(p, c.Epoch, failed) < blockedAfter {
		return err
	}
	if undoErr := m.undo(ctx, p, c); undoErr != nil {
		return errors.Join(err, undoErr)
	}
	m.o.Logger.Warn("a blocked partition move was undone so that others can proceed, and will be retried; "+
		"run kai doctor", "partition", p, "error", err)
	return err
}

// failingFor records the outcome of a pull, and returns for how long those of its epoch have been failing.
func (m *Mover) failingFor(p ring.Partition, epoch uint32, failed bool) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !failed {
		delete(m.failing, p)
		return 0
	}
	if m.failing[p].epoch != epoch {
		m.failing[p] = setback{epoch, time.Now()}
	}
	return time.Since(m.failing[p].since)
}

// noteBlocked remembers p if its move was undone between two plans, although the planner had no reason to undo it.
func (m *Mover) noteBlocked(p ring.Partition, before, now ring.Configuration) {
	undone := len(before.Next) > 0 && now.Epoch == before.Epoch+1 && slices.Equal(now.Members, before.Members)
	if undone && !m.inVain(before) {
		m.blocked[p] = setback{now.Epoch, time.Now()}
	}
}

// wasBlocked reports whether the last move of p has recently given up its slot.
func (m *Mover) wasBlocked(p ring.Partition, c ring.Configuration) bool {
	last, found := m.blocked[p]
	return found && last.epoch == c.Epoch && time.Since(last.since) < blockedFor
}
