package seal

import (
	"context"

	"kai/node/console"
)

// Halt ends the node until the process exits, because it has heard of a later generation. It stores nothing: without a
// seal in the bucket, that generation may yet turn out to be another cluster's.
func (s *Seal) Halt(ctx context.Context) error {
	return s.locked(ctx, func(c *Cluster) error {
		if s.Ended() {
			return nil
		}
		s.halted.Store(true)
		s.interrupted = true // a later End must still store the state
		err := s.enforce(c.Replica, console.SealEnded)
		s.publish(console.SealEnded)
		return err
	})
}

// Halted reports whether the node has ended only by Halt, which does not prove that its disk is no longer needed.
func (s *Seal) Halted() bool { return s.halted.Load() }
