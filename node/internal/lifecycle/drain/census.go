package drain

import (
	"context"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replicas"
)

// census is a survey in which a draining node counts as leaving. A node that is stopping takes none, because a survey
// without flags would cancel its requests for speed.
func (d *Drainer) census(ctx context.Context) map[ring.NodeID]answer {
	c := d.cluster.Load()
	if c == nil || d.Stopping() {
		return nil
	}
	answers := d.withoutHung(d.survey(ctx, c, 0, 0))
	for _, info := range d.o.Gossip.View().Nodes {
		if info.Draining && answers[info.ID].stance == staying {
			answers[info.ID] = answer{stance: leaving}
		}
	}
	return answers
}

// Census implements topology.Census.
func (d *Drainer) Census(ctx context.Context) (stay, leave map[ring.NodeID]bool) {
	stay, leave = map[ring.NodeID]bool{}, map[ring.NodeID]bool{}
	for id, a := range d.census(ctx) {
		if a.stopping() {
			leave[id] = true
		} else if a.stance == staying {
			stay[id] = true
		}
	}
	return stay, leave
}

// Unfit asks every node. The result says why a rollout cannot count on a node's replicas, and is empty if it can.
func (d *Drainer) Unfit(ctx context.Context) func(ring.NodeID) string {
	answers := d.census(ctx)
	return func(id ring.NodeID) string {
		switch a := answers[id]; {
		case a.stance == absent:
			return "is down or does not vote"
		case a.stopping():
			return "is stopping or draining"
		case a.joined != 0:
			return "has yet to resume from a hibernation"
		case a.damaged:
			return "has damaged partitions"
		}
		return ""
	}
}

// Serving takes a survey, and counts the partitions with a quorum that votes and is not suspended. It takes none, and
// returns 0, on a node that is stopping or suspended.
func (d *Drainer) Serving(ctx context.Context) (partitions int) {
	c := d.cluster.Load()
	if c == nil || d.Stopping() || d.Hibernating() {
		return 0
	}
	answers := d.survey(ctx, c, 0, 0)
	serves := func(id ring.NodeID) bool { return answers[id].stance.writable() && answers[id].joined == 0 }
	for _, conf := range cluster.Configurations(c.Table) {
		if replicas.ReadWrite.MetJointly(c.Quorum, conf, serves) {
			partitions++
		}
	}
	return partitions
}

// withoutHung marks the staying peers whose disks hang as absent: they answer surveys, but accept no writes.
func (d *Drainer) withoutHung(answers map[ring.NodeID]answer) map[ring.NodeID]answer {
	for _, info := range d.o.Gossip.View().Nodes {
		if info.Hung && info.ID != d.o.Self && answers[info.ID].stance == staying {
			answers[info.ID] = answer{}
		}
	}
	return answers
}
