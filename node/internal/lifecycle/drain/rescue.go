package drain

import (
	"context"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replicas"
)

// spares lists the other nodes to which gossip says that a partition can move.
func (s *stop) spares() (ids []ring.NodeID) {
	for _, info := range s.o.Gossip.View().Nodes {
		if info.ID != s.o.Self && info.Alive && info.Slot >= 0 && isReceiver(info) && !info.Full {
			ids = append(ids, info.ID)
		}
	}
	return ids
}

// canRescue reports whether this stop would end the quorum of a partition that running nodes can take over.
func (s *stop) canRescue() bool {
	if len(s.risk.critical) == 0 || !s.c.Replica.Voting() || s.Hibernating() {
		return false
	}
	stays := func(id ring.NodeID) bool { return s.risk.answers[id].stance == staying }
	present := func(id ring.NodeID) bool { return s.risk.answers[id].stance.writable() }
	spares := slices.DeleteFunc(s.spares(), func(id ring.NodeID) bool { return !stays(id) })
	return slices.ContainsFunc(s.risk.critical, func(p ring.Partition) bool {
		members := s.c.Table.Configuration(p).Members
		need := replicas.ReadWrite.Size(s.c.Quorum, len(members))
		outside := replicas.Count(spares, func(id ring.NodeID) bool { return !slices.Contains(members, id) })
		// The members decide the move, so they must still have their quorum.
		return outside > 0 && replicas.Count(members, stays)+outside >= need && replicas.Count(members, present) >= need
	})
}

// checkOrRescue runs state Checking. A peer that stops at the same time may have been staying at the last survey.
func (s *stop) checkOrRescue(ctx context.Context) State {
	if !s.handedOver && !passed(s.timeout()) && s.anySpare() {
		if s.refresh(ctx); s.canRescue() {
			s.rescuing = true
			return HandingOver
		}
	}
	return s.check(ctx)
}

// anySpare reports whether gossip shows a node that could take one of this node's partitions.
func (s *stop) anySpare() bool {
	spares := s.spares()
	return slices.ContainsFunc(cluster.Configurations(s.c.Table), func(c ring.Configuration) bool {
		return c.Has(s.o.Self) &&
			slices.ContainsFunc(spares, func(id ring.NodeID) bool { return !slices.Contains(c.Members, id) })
	})
}
