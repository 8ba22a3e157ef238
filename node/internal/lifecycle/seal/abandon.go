package seal

import (
	"context"

	"kai/node/console"
	"kai/node/internal/cluster"
)

// Abandon ends the node before its generation is sealed, because an unattended recovery has been decided. When it
// returns nil, the store holds everything that the replica has accepted, and no longer changes. Unlike End, it also
// replaces a stored suspension: until the seal is written, the old disks could still win the hibernation.
func (s *Seal) Abandon(ctx context.Context) error {
	return s.locked(ctx, func(c *Cluster) error {
		if err := s.enforce(c.Replica, console.SealEnded); err != nil {
			return err
		}
		s.halted.Store(false)
		s.publish(console.SealEnded) // at once, so that nothing reopens the node if its disk fails now
		if err := c.Replica.Seal(); err != nil {
			return err
		}
		return cluster.PutMeta(ctx, s.o.Meta, metaName, []byte(console.SealEnded))
	})
}
