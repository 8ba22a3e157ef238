package drain

import (
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replicas"
)

// risk is what one survey means for the partitions.
type risk struct {
	answers map[ring.NodeID]answer
	// peers are the stances of the other nodes that hold a partition.
	peers map[ring.NodeID]stance
	// critical are this node's partitions that have no quorum among the nodes that stay.
	critical []ring.Partition
	// unreadable counts the partitions of which too few replicas answer to include every acknowledged write.
	unreadable int
	// writable counts the partitions that may still acknowledge a write.
	writable int
}

func (d *Drainer) assess(c *Cluster, answers map[ring.NodeID]answer) risk {
	answers = d.withoutHung(answers)
	r := risk{answers: answers, peers: map[ring.NodeID]stance{}}
	all := cluster.Configurations(c.Table)
	for _, id := range replicas.Nodes(all...) {
		if id != d.o.Self {
			r.peers[id] = answers[id].stance
		}
	}
	present := func(id ring.NodeID) bool { return answers[id].stance != absent }
	writable := func(id ring.NodeID) bool { return answers[id].stance.writable() }
	stays := func(id ring.NodeID) bool { return id != d.o.Self && answers[id].stance == staying }
	critical := func(ids []ring.NodeID) bool {
		return present(d.o.Self) && slices.Contains(ids, d.o.Self) && !replicas.ReadWrite.Met(c.Quorum, ids, stays)
	}
	for p, conf := range all {
		if critical(conf.Members) || critical(conf.Next) {
			r.critical = append(r.critical, ring.Partition(p))
		}
		if !replicas.Cover.MetJointly(c.Quorum, conf, present) {
			r.unreadable++
		}
		if replicas.Write.Met(c.Quorum, conf.Members, writable) {
			r.writable++
		}
	}
	return r
}

// anyPeer reports whether another node that holds a partition has one of the stances.
func (r risk) anyPeer(stances ...stance) bool {
	for _, s := range r.peers {
		if slices.Contains(stances, s) {
			return true
		}
	}
	return false
}
