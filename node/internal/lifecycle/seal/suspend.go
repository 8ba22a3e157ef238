package seal

import (
	"context"
	"fmt"
	"strings"
	"time"

	"kai/node/console"
	"kai/node/internal/base/beat"
	"kai/node/internal/cluster"
)

// suspensionFormat is stored in place of a seal state, so that a build without hibernation refuses to start.
const suspensionFormat = "hibernating %d"

// lockedPrefix makes releases up to 0.3.0 refuse a suspension. They would resume if the seal had been pruned.
const lockedPrefix = "locked "

func parseSuspension(stored []byte) (number uint32, locked, ok bool) {
	text, locked := strings.CutPrefix(string(stored), lockedPrefix)
	_, err := fmt.Sscanf(text, suspensionFormat, &number)
	return number, locked, err == nil && number > 0
}

// Locked reports whether the suspension that Suspended has returned as durable is stored with lockedPrefix.
func (s *Seal) Locked() bool { return s.lockedDisk.Load() }

func (s *Seal) restoreSuspension(r Replica, number uint32) error {
	s.suspended.Store(number)
	s.promised.Store(number)
	return s.enforce(r, console.SealOpen)
}

// Suspended returns the hibernation for which the node is suspended, or 0, and whether that would survive a crash.
func (s *Seal) Suspended() (number uint32, durable bool) {
	number = s.suspended.Load()
	return number, number != 0 && s.promised.Load() == number
}

// Suspend makes the node refuse reads and writes until Resume is called with the same number. Admitted writes get the
// grace period to finish. It does nothing for a hibernation that is known to be over.
func (s *Seal) Suspend(ctx context.Context, number uint32, grace time.Duration) error {
	return s.locked(ctx, func(c *Cluster) error {
		switch {
		case number <= max(s.resumed, s.promised.Load()) || number < s.suspended.Load():
			return nil
		case s.State() != console.SealOpen:
			return fmt.Errorf("this node is %s by kai backup seal", s.State())
		}
		admitted := !s.o.Lifecycle.Closed()
		if s.o.Lifecycle.SetSeal(console.SealOpen, true); admitted {
			beat.Sleep(ctx, grace)
		}
		s.suspended.Store(number)
		if err := s.enforce(c.Replica, console.SealOpen); err != nil {
			return err
		}
		stored, locked := fmt.Sprintf(suspensionFormat, number), s.Locked() || c.Locks
		if locked {
			stored = lockedPrefix + stored
		}
		if err := cluster.PutMeta(ctx, s.o.Meta, metaName, []byte(stored)); err != nil {
			return err
		}
		s.lockedDisk.Store(locked)
		s.promised.Store(number)
		return nil
	})
}

// Resume ends the suspension for a hibernation. The caller has read in the bucket that the old disks resume from it.
func (s *Seal) Resume(ctx context.Context, number uint32) error {
	return s.locked(ctx, func(c *Cluster) error {
		if s.suspended.Load() != number || s.State() != console.SealOpen {
			return nil
		}
		if err := cluster.PutMeta(ctx, s.o.Meta, metaName, nil); err != nil {
			return err
		}
		s.resumed = number
		s.promised.Store(0)
		s.lockedDisk.Store(false)
		s.suspended.Store(0)
		return s.enforce(c.Replica, console.SealOpen)
	})
}
