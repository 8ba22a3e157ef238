package topology

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/replication/replicas"
)

// FillStatus sets Nodes, UnderReplicated, Lost, Moving and Recoveries. It does not block.
func (t *Topology) FillStatus(st *console.Status) {
	current := cluster.Configurations(t.o.Table)
	held, coordinated := holdings(membersOf(current))
	st.Nodes = NodeRows(t.knownNodes(held))
	for i := range st.Nodes {
		row := &st.Nodes[i]
		row.Partitions, row.Favoured = held[ring.NodeID(row.ID)], coordinated[ring.NodeID(row.ID)]
	}
	st.UnderReplicated, st.Recoveries = t.underReplicated(current), recoveries(current)
	st.Lost, st.Moving = len(t.lost(current)), 0
	for _, c := range current {
		if len(c.Next) > 0 {
			st.Moving++
		}
	}
}

// NodeRows returns status rows without partition counts. It needs no bootstrapped cluster.
func NodeRows(nodes []ring.NodeInfo) []console.Node {
	var rows []console.Node
	for _, n := range nodes {
		rows = append(rows, console.Node{
			ID: string(n.ID), Name: n.Name, Slot: n.Slot, Zone: n.Zone, Version: n.Version, Boot: n.Boot,
			State: NodeState(n), Alive: n.Alive, Draining: n.Alive && n.Draining,
			PeerAddr: n.PeerAddr, GossipAddr: n.GossipAddr, AdminAddr: n.AdminAddr,
		})
	}
	return rows
}

// NodeState returns the state that operators see for a node.
func NodeState(info ring.NodeInfo) string {
	switch {
	case !info.Alive && info.Left:
		return console.NodeLeft
	case !info.Alive:
		return console.NodeDead
	case info.Slot < 0:
		return console.NodeJoining
	case info.Draining:
		return console.NodeDraining
	case info.Full || info.Hung:
		return console.NodeFull
	}
	return console.NodeAlive
}

func (t *Topology) underReplicated(current []ring.Configuration) (u console.UnderReplicated) {
	alive, q := replicas.Set{}, t.o.Founding.Quorum
	for _, n := range t.o.Membership.View().Nodes {
		if n.Slot >= 0 && n.Alive && !n.Hung {
			alive[n.ID] = true
		}
	}
	for _, c := range current {
		if replicas.Count(c.Members, alive.Has) < q.N {
			u.Partitions++
		}
	}
	switch {
	case u.Partitions == 0:
	case len(alive) < q.N:
		u.Reason = fmt.Sprintf("%s needs %d replicas on separate nodes; live nodes: %d", q, q.N, len(alive))
	default:
		u.Reason = "replicas are on nodes that are down or whose disks hang, or have not been created yet"
	}
	return u
}

// Ring reports each node's share of the partitions; the caller sets Cluster. It blocks like Transfer.
func (t *Topology) Ring() console.Ring {
	f := t.forecast()
	r := console.Ring{
		NodeID: string(t.o.Self), Nodes: []console.RingNode{}, Transfer: t.transfer(f),
		UnderReplicated: t.underReplicated(f.current), Lost: len(t.lost(f.current)), Recoveries: recoveries(f.current),
	}
	shares := placement.Shares(f.nodes, len(f.current), t.o.Founding.Quorum.N)
	weights := 0.0
	for _, n := range f.nodes {
		r.Mean += shares[n.ID]
		weights += weight(n.Weight)
	}
	if weights > 0 {
		r.Mean /= weights
	}
	held, coordinated := holdings(membersOf(f.current))
	for _, n := range t.knownNodes(held) {
		row := console.RingNode{
			ID: string(n.ID), Name: n.Name, PeerAddr: n.PeerAddr, AdminAddr: n.AdminAddr, Zone: n.Zone, Slot: n.Slot,
			Weight: weight(n.Weight), State: NodeState(n),
			Partitions: held[n.ID], Favoured: coordinated[n.ID], In: f.in[n.ID], Out: f.out[n.ID],
		}
		if share := shares[n.ID]; share > 0 {
			row.Share = float64(row.Partitions) / share
		}
		if !n.Alive && t.HasSlot() {
			last := t.seen().LastSeen(n.ID)
			replaced := last.Add(t.o.ReplaceAfter)
			row.LastSeen, row.ReplacedAt = &last, &replaced
		}
		r.Nodes = append(r.Nodes, row)
	}
	return r
}

// knownNodes lists the nodes that matter to an operator, sorted by ID. It adds replicas that gossip has forgotten, and
// omits replaced initial members, which gossip never forgets.
func (t *Topology) knownNodes(held map[ring.NodeID]int) []ring.NodeInfo {
	seen, view := t.seen(), t.o.Membership.View()
	nodes := slices.DeleteFunc(slices.Clone(view.Nodes), func(n ring.NodeInfo) bool {
		return !n.Alive && held[n.ID] == 0 && t.HasSlot() && time.Since(seen.LastSeen(n.ID)) >= t.o.ReplaceAfter
	})
	for id := range held {
		if _, ok := view.Find(id); !ok {
			nodes = append(nodes, seen.Forgotten(id))
		}
	}
	slices.SortFunc(nodes, func(a, b ring.NodeInfo) int { return cmp.Compare(a.ID, b.ID) })
	return nodes
}

// recoveries counts the recovered partitions and finds their highest recovery number.
func recoveries(current []ring.Configuration) (r console.Recoveries) {
	for _, c := range current {
		if g := int(ring.Recoveries(c.Epoch)); g > 0 {
			r.Partitions++
			r.Generation = max(r.Generation, g)
		}
	}
	return r
}

func weight(w ring.Weight) float64 { return float64(w.Thousandths()) / float64(ring.WeightOne) }

func membersOf(configurations []ring.Configuration) [][]ring.NodeID {
	lists := make([][]ring.NodeID, len(configurations))
	for p, c := range configurations {
		lists[p] = c.Members
	}
	return lists
}

// holdings counts the partitions that each node holds, and those of which it is the preferred coordinator.
func holdings(lists [][]ring.NodeID) (held, coordinated map[ring.NodeID]int) {
	held, coordinated = map[ring.NodeID]int{}, map[ring.NodeID]int{}
	for _, list := range lists {
		for i, id := range list {
			held[id]++
			if i == 0 {
				coordinated[id]++
			}
		}
	}
	return held, coordinated
}
