package placement

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"kai/node/internal/base/ring"
)

// liveView returns count live nodes, sorted by ID.
func liveView(count int) *ring.View {
	view := &ring.View{}
	for i := range count {
		node := ring.Node{ID: ring.NodeID(fmt.Sprintf("n%02d", i)), Zone: fmt.Sprint(i % 3)}
		view.Nodes = append(view.Nodes, ring.NodeInfo{Node: node, Alive: true, Slot: i})
	}
	return view
}

// applyPlan carries out one plan, and counts the moves that change members and those that only reorder them.
func applyPlan(current []ring.Configuration, view *ring.View) (moved, reordered int) {
	s := newSightings(SightingsOptions{
		Self: "n00", View: func() *ring.View { return view }, ReplaceAfter: time.Hour,
		Founding: ring.Founding{Partitions: len(current), VNodes: 16, Quorum: ring.Quorum{N: 3, R: 2, W: 2}},
	})
	for p, list := range s.Plan(current) {
		switch {
		case slices.Equal(list, current[p].Members):
			continue
		case sameNodes(list, current[p].Members):
			reordered++
		default:
			moved++
		}
		current[p] = ring.Configuration{Epoch: current[p].Epoch + 2, Members: list}
	}
	return moved, reordered
}

func checkCoordinators(t *testing.T, current []ring.Configuration, view *ring.View) {
	t.Helper()
	count, fair := map[ring.NodeID]float64{}, map[ring.NodeID]float64{}
	for _, c := range current {
		count[c.Members[0]]++
		for _, id := range c.Members {
			fair[id] += 1 / float64(len(c.Members))
		}
	}
	for id := range fair {
		if math.Abs(count[id]-fair[id]) > 2+2*Slack*fair[id] {
			t.Fatalf("%d nodes: %s coordinates %v partitions, want about %.0f", len(fair), id, count[id], fair[id])
		}
	}
	if moved, reordered := applyPlan(current, view); moved+reordered > 0 {
		t.Fatalf("%d nodes: a finished plan moves %d and reorders %d more partitions", len(fair), moved, reordered)
	}
}

func TestCoordinatorsStayBalancedWhileScaling(t *testing.T) {
	current := slices.Repeat([]ring.Configuration{{Epoch: 1, Members: []ring.NodeID{"n00"}}}, 1024)
	previous := 1
	for _, count := range []int{2, 3, 4, 6, 12, 30, 29, 9, 5, 3} {
		view := liveView(max(count, previous))
		for i := count; i < previous; i++ {
			view.Nodes[i].Draining = true
		}
		if _, reordered := applyPlan(current, view); count > previous && count <= 3 && reordered > 0 {
			t.Errorf("growing to %d nodes took %d extra moves", count, reordered)
		}
		checkCoordinators(t, current, view)
		previous = count
	}
}

// Earlier releases left clusters in this state after a recovery.
func TestSkewedCoordinatorsAreRebalancedOnceHealthy(t *testing.T) {
	current := slices.Repeat([]ring.Configuration{{Epoch: 5, Members: []ring.NodeID{"n00", "n01", "n02"}}}, 1024)
	down, full := liveView(3), liveView(3)
	down.Nodes[2].Alive, full.Nodes[2].Full = false, true
	for _, view := range []*ring.View{down, full} {
		if moved, reordered := applyPlan(current, view); moved+reordered > 0 {
			t.Fatalf("%d partitions changed with member %+v", moved+reordered, view.Nodes[2])
		}
	}
	if moved, reordered := applyPlan(current, liveView(3)); moved > 0 || reordered > 683 {
		t.Errorf("moved %d and reordered %d partitions, want none and at most two thirds", moved, reordered)
	}
	checkCoordinators(t, current, liveView(3))
}

func TestNewClusterKeepsItsCoordinators(t *testing.T) {
	view := liveView(3)
	f := ring.Founding{Partitions: 64, VNodes: 2, Quorum: ring.Quorum{N: 3, R: 2, W: 2}}
	for _, info := range view.Nodes {
		f.Nodes = append(f.Nodes, info.Node)
	}
	if moved, reordered := applyPlan(Configurations(f), view); moved+reordered > 0 {
		t.Errorf("moved %d and reordered %d partitions", moved, reordered)
	}
}
