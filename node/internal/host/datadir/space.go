package datadir

import (
	"context"
	"log/slog"
	"time"

	"kai/node/internal/storage/store"
)

// stallLimit is how long the disk may be unresponsive before the node declines partitions. It exceeds the delays of a
// busy disk, because declining cancels the moves in progress.
const stallLimit = 30 * time.Second

// SpaceOptions configures WatchSpace. All fields are required.
type SpaceOptions struct {
	Usage   func() Usage
	Stats   func() store.Stats
	Moves   int        // maximum number of concurrent partition moves
	Held    func() int // number of partitions on this node
	SetFull func(bool) // announces whether the node declines new partitions
	Logger  *slog.Logger
}

// WatchSpace announces a full or stalled disk until ctx ends, and returns nil. It does no I/O, so it keeps
// working while the disk is stalled.
func WatchSpace(ctx context.Context, o SpaceOptions) error {
	var s space
	check := func() {
		usage, stats := o.Usage(), o.Stats()
		if stats.Full {
			usage.Room = min(usage.Room, 0)
		}
		need := func() int64 { return usage.Data / int64(max(o.Held(), o.Moves)) * int64(o.Moves) }
		if !s.update(usage.Room, stats.Waiting, need) {
			return
		}
		o.SetFull(s.full)
		switch {
		case !s.full:
			o.Logger.Info("the disk has room: this node accepts new partitions again", "free_bytes", usage.Room)
		case usage.Room > 0:
			o.Logger.Warn("the disk is not responding: this node keeps its partitions but accepts no new ones",
				"waiting", stats.Waiting.Round(time.Second).String())
		default:
			o.Logger.Warn("the disk is full: this node keeps its partitions but accepts no new ones; free some space",
				"needed_bytes", s.need)
		}
	}
	check()
	every(ctx, time.Second, check)
	return nil
}

// space adds hysteresis: a full disk counts as full until it has room for one round of concurrent moves.
type space struct {
	full bool
	need int64 // bytes
}

func (s *space) update(room int64, waiting time.Duration, need func() int64) (changed bool) {
	switch stalled := waiting >= stallLimit; {
	case !s.full && room <= 0:
		s.full, s.need = true, need()
	case !s.full && stalled:
		s.full, s.need = true, 0
	case s.full && !stalled && room > s.need:
		s.full = false
	default:
		return false
	}
	return true
}
