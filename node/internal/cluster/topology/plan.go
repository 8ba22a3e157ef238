package topology

import (
	"fmt"
	"math"
	"slices"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
)

// Plan runs the planner on a hypothetical set of nodes and changes nothing. It queries every live peer.
func (t *Topology) Plan(q console.PlanQuery) (console.Plan, error) {
	if !t.HasSlot() {
		return console.Plan{}, errNoSlot
	}
	now, seen, current := time.Now(), t.seen(), cluster.Configurations(t.o.Table)
	view := seen.Look(now)
	held, _ := holdings(membersOf(current))
	known := t.knownNodes(held)
	removed, err := resolveNodes(known, q.Without)
	if err != nil {
		return console.Plan{}, err
	}
	added, err := hypotheticalNodes(q, view)
	if err != nil {
		return console.Plan{}, err
	}
	nodes, required := seen.Able(now, view, current)
	nodes = slices.DeleteFunc(nodes, func(w ring.Weighted) bool { return slices.Contains(removed, w.ID) })
	nodes = append(nodes, added...)
	replicas := t.o.Founding.Quorum.N
	if len(removed) > 0 {
		required = replicas
		pairs := !slices.ContainsFunc(current, func(c ring.Configuration) bool { return len(c.Members) > 2 })
		if len(nodes) == 1 && pairs {
			required = 1 // one of two nodes may always drain
		}
	}
	p := console.Plan{NodeID: string(t.o.Self), AtOnce: t.o.Moves}
	if len(nodes) < max(required, 1) {
		p.Impossible = fmt.Sprintf("%d nodes would be left for %d replicas: "+
			"a draining or dead node keeps its partitions until a replacement joins", len(nodes), replicas)
		nodes = nil
	}
	f := newForecast(current, nodes, seen.Lists(current, nodes))
	sum, _ := t.clusterReport()
	cost := estimate(f, sum)
	p.Nodes = planNodes(known, removed, added, f)
	p.Partitions, p.Replicas, p.Bytes, p.Seconds = f.moving+f.planned, f.left, cost.LeftBytes, cost.SecondsLeft
	return p, nil
}

func planNodes(known []ring.NodeInfo, removed []ring.NodeID, added []ring.Weighted, f *forecast) []console.PlanNode {
	lists := f.lists
	if lists == nil {
		lists = membersOf(f.current)
	}
	before, coordinatedBefore := holdings(membersOf(f.current))
	after, coordinatedAfter := holdings(lists)
	row := func(w ring.Weighted, addr, fate string) console.PlanNode {
		return console.PlanNode{
			ID: string(w.ID), Addr: addr, Zone: w.Zone, Weight: weight(w.Weight), Fate: fate,
			Before: before[w.ID], After: after[w.ID], In: f.in[w.ID], Out: f.out[w.ID],
			FavouredBefore: coordinatedBefore[w.ID], FavouredAfter: coordinatedAfter[w.ID],
		}
	}
	rows := []console.PlanNode{}
	for _, n := range known {
		fate := console.PlanStays
		if slices.Contains(removed, n.ID) || n.Draining || !n.Alive && f.lists != nil && after[n.ID] == 0 {
			fate = console.PlanLeaves
		}
		rows = append(rows, row(ring.Weighted{Node: n.Node, Weight: n.Weight}, n.PeerAddr, fate))
		rows[len(rows)-1].Name = n.Name
	}
	for _, w := range added {
		rows = append(rows, row(w, "", console.PlanComes))
	}
	return rows
}

// resolveNodes finds nodes by name, ID prefix or address.
func resolveNodes(nodes []ring.NodeInfo, names []string) (ids []ring.NodeID, _ error) {
	rows := NodeRows(nodes)
	for _, name := range names {
		n, err := console.FindNode(rows, name)
		if err != nil {
			return nil, err
		}
		ids = append(ids, ring.NodeID(n.ID))
	}
	return ids, nil
}

// hypotheticalNodes returns the nodes that q adds: in the named zones in turn, or else in the smallest zone.
func hypotheticalNodes(q console.PlanQuery, view *ring.View) ([]ring.Weighted, error) {
	w := ring.WeightOne
	if q.Weight != 0 {
		if w = ring.Weight(math.Round(q.Weight * float64(ring.WeightOne))); w < ring.MinWeight || w > ring.MaxWeight {
			return nil, fmt.Errorf("weight %v is not between %s and %s", q.Weight, ring.MinWeight, ring.MaxWeight)
		}
	}
	zoneSize := map[string]int{}
	for _, info := range view.Nodes {
		if info.Alive {
			zoneSize[info.Zone]++
		}
	}
	var added []ring.Weighted
	for i := range q.With {
		zone, fewest := "", math.MaxInt
		for z, count := range zoneSize {
			if count < fewest || count == fewest && z < zone {
				zone, fewest = z, count
			}
		}
		if len(q.Zones) > 0 {
			zone = q.Zones[i%len(q.Zones)]
		}
		zoneSize[zone]++
		id := ring.NodeID(fmt.Sprintf("new node %d", i+1))
		added = append(added, ring.Weighted{Node: ring.Node{ID: id, Zone: zone}, Weight: w})
	}
	return added, nil
}
