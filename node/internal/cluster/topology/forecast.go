package topology

import (
	"slices"
	"sync"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/placement"
)

// forecast compares the current placement with the planned one.
type forecast struct {
	key     forecastKey
	current []ring.Configuration
	nodes   []ring.Weighted     // the nodes that should hold partitions; nil if they are too few
	lists   [][]ring.NodeID     // the planned members of each partition; nil without a plan
	moving  int                 // partitions that are moving
	planned int                 // partitions that wait to move or to change their coordinator
	left    int                 // replicas still to be copied
	in, out map[ring.NodeID]int // moving and planned replicas, by node
}

// forecastCache holds the last forecast, because planning a large cluster is slow and consoles poll often.
type forecastCache struct {
	mu   sync.Mutex
	at   time.Time
	last *forecast
}

type forecastKey struct {
	view, epochs uint64
	hasSlot      bool
}

// forecast returns the moves that this node would make if it were the planner. The result is read-only.
func (t *Topology) forecast() *forecast {
	c := &t.forecasts
	c.mu.Lock()
	defer c.mu.Unlock()
	now, current := time.Now(), cluster.Configurations(t.o.Table)
	key := forecastKey{view: t.o.Membership.View().Serial, hasSlot: t.HasSlot()}
	for _, conf := range current {
		key.epochs += uint64(conf.Epoch)
	}
	if c.last != nil && c.last.key == key && now.Sub(c.at) < placement.Replan {
		return c.last
	}
	var nodes []ring.Weighted
	var lists [][]ring.NodeID
	if key.hasSlot {
		seen := t.seen()
		view := seen.Look(now)
		nodes, lists = seen.Holders(now, view, current), seen.Forecast(now, view, current)
	}
	c.at, c.last = now, newForecast(current, nodes, lists)
	c.last.key = key
	return c.last
}

func newForecast(current []ring.Configuration, nodes []ring.Weighted, lists [][]ring.NodeID) *forecast {
	f := &forecast{current: current, nodes: nodes, lists: lists, in: map[ring.NodeID]int{}, out: map[ring.NodeID]int{}}
	for p, c := range f.current {
		target := c.Next
		if f.lists != nil && !slices.Equal(f.lists[p], c.Members) {
			target = f.lists[p]
		}
		arrive, leave := difference(c.Members, target)
		for _, id := range arrive {
			f.in[id]++
		}
		for _, id := range leave {
			f.out[id]++
		}
		f.left += len(arrive)
		switch {
		case len(c.Next) > 0:
			f.moving++
		case len(target) > 0 && !slices.Equal(target, c.Members):
			f.planned++
		}
	}
	return f
}

// difference returns the nodes that are added and removed when members becomes target. An empty target is no change.
func difference(members, target []ring.NodeID) (arrive, leave []ring.NodeID) {
	if len(target) == 0 {
		return nil, nil
	}
	for _, id := range target {
		if !slices.Contains(members, id) {
			arrive = append(arrive, id)
		}
	}
	for _, id := range members {
		if !slices.Contains(target, id) {
			leave = append(leave, id)
		}
	}
	return arrive, leave
}
