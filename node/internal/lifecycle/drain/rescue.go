package drain

import (
	"context"
	"slices"

	"kai/node/internal/data/cluster"
	"kai/node/internal/replicas"
	"kai/node/ring"
)

// Census implements topology.Census with a survey. A node that is stopping takes none, because a survey without flags
// would cancel its requests for speed.
func (d *Drainer) Census(ctx context.Context) (stay, leave map[ring.NodeID]bool) {
	stay, leave = map[ring.NodeID]bool{}, map[ring.NodeID]bool{}
	c := d.cluster.Load()
	if c == nil || d.Stopping() {
		return stay, leave
	}
	answers, draining := d.withoutHung(d.survey(ctx, c, 0, 0)), map[ring.NodeID]bool{}
	for _, info := range d.o.View().Nodes {
		draining[info.ID] = info.Draining
	}
	for id, a := range answers {
		switch {
		case a.stance == absent:
		case draining[id] || a.stopping():
			leave[id] = true
		default:
			stay[id] = true
		}
	}
	return stay, leave
}

// QuorumsServe reports whether a survey finds a quorum of every partition that votes and is not suspended. Like
// Census, it takes none on a node that is stopping.
func (d *Drainer) QuorumsServe(ctx context.Context) bool {
	c := d.cluster.Load()
	if c == nil || d.Stopping() || d.Hibernating() {
		return false
	}
	answers := d.survey(ctx, c, 0, 0)
	return haveQuorums(c, func(id ring.NodeID) bool { return answers[id].stance.writable() && answers[id].joined == 0 })
}

// withoutHung marks the staying peers whose disks hang as absent: they answer surveys, but accept no writes.
func (d *Drainer) withoutHung(answers map[ring.NodeID]answer) map[ring.NodeID]answer {
	for _, info := range d.o.View().Nodes {
		if info.Hung && info.ID != d.o.Self && answers[info.ID].stance == staying {
			answers[info.ID] = answer{}
		}
	}
	return answers
}

// spares lists the other nodes to which gossip says that a partition can move.
func (s *stop) spares() (ids []ring.NodeID) {
	for _, info := range s.o.View().Nodes {
		if info.ID != s.o.Self && info.Alive && info.Slot >= 0 && isReceiver(info) && !info.Full {
			ids = append(ids, info.ID)
		}
	}
	return ids
}

// canRescue reports whether this stop would end the quorum of a partition that running nodes can take over.
func (s *stop) canRescue() bool {
	if len(s.risk.critical) == 0 || !s.c.Voting() || s.Hibernating() {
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
