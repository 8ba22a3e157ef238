package placement

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
)

// paperCluster carries out plans at once.
type paperCluster struct {
	*Sightings
	view    ring.View
	current []ring.Configuration
}

func newPaperCluster(zones ...string) *paperCluster {
	c := &paperCluster{current: make([]ring.Configuration, 32)}
	c.Sightings = newSightings(SightingsOptions{
		Self: "n0", ReplaceAfter: time.Minute, Logger: slog.New(slog.DiscardHandler),
		Founding: ring.Founding{Partitions: len(c.current), VNodes: 16, Quorum: ring.Quorum{N: 3, R: 2, W: 2}},
		View:     func() *ring.View { return &c.view },
	})
	c.add(zones...)
	c.step()
	return c
}

func (c *paperCluster) add(zones ...string) {
	for _, zone := range zones {
		slot := len(c.view.Nodes)
		node := ring.Node{ID: ring.NodeID(fmt.Sprint("n", slot)), Zone: zone}
		c.view.Nodes = append(c.view.Nodes, ring.NodeInfo{Node: node, Alive: true, Slot: slot})
	}
}

// step carries out one plan, and reports whether that has changed anything.
func (c *paperCluster) step() (moved bool) {
	for p, list := range c.Forecast(time.Now(), c.Look(time.Now()), c.current) {
		if was := c.current[p]; !slices.Equal(list, was.Members) {
			c.current[p], moved = ring.Configuration{Epoch: was.Epoch + 2, Members: list}, true
		}
	}
	return moved
}

func (c *paperCluster) settle(t *testing.T) {
	t.Helper()
	for steps := 0; c.step(); steps++ {
		if steps == 20 {
			t.Fatalf("the moves do not end: %v", c.current)
		}
	}
}

func TestNewNodesTakeTheDeadMembersReplicasFirst(t *testing.T) {
	for seed := range uint64(200) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			zones := make([]string, 5+random.IntN(5))
			for i := range zones {
				if seed%3 != 0 {
					zones[i] = fmt.Sprint(random.IntN(3))
				}
			}
			old := len(zones) - 1 - random.IntN(2)
			c := newPaperCluster(zones[:old]...)
			c.view.Nodes[1].Alive = false
			c.add(zones[old:]...)
			holdsDead := func(c ring.Configuration) bool { return c.Has("n1") }
			for steps := 0; slices.ContainsFunc(c.current, holdsDead); steps++ {
				if steps == 3 {
					t.Fatalf("zones %q: the dead member is not replaced", zones)
				}
				before := slices.Clone(c.current)
				c.step()
				for p, now := range c.current {
					was := before[p]
					toNew := now.Has(c.view.Nodes[old].ID) && !was.Has(c.view.Nodes[old].ID)
					if (holdsDead(was) || toNew) && len(without(without(was.Members, now.Members), ids("n1"))) > 0 {
						t.Fatalf("zones %q: %v moves to %v while n1 is dead", zones, was.Members, now.Members)
					}
				}
				time.Sleep(c.o.ReplaceAfter / 2)
			}
			c.settle(t)
			for p, list := range c.Lists(c.current, c.Holders(time.Now(), &c.view, c.current)) {
				if !sameNodes(list, c.current[p].Members) {
					t.Fatalf("zones %q: partition %d still waits after the repair", zones, p)
				}
			}
		})
	}
}

func TestPartitionWithoutAQuorumDelaysNoOther(t *testing.T) {
	c := newPaperCluster("", "", "")
	c.current[0].Members = ids("n0 lost gone")
	c.add("")
	c.step()
	if !slices.ContainsFunc(c.current[1:], func(c ring.Configuration) bool { return c.Has("n3") }) {
		t.Error("nothing moves to the new node")
	}
}

func TestForecastOmitsPostponedReorders(t *testing.T) {
	for _, full := range []bool{false, true} {
		c := newPaperCluster("", "", "")
		for p := range c.current {
			c.current[p].Members = ids("n0 n1 n2")
		}
		c.view.Nodes[2].Full = full
		if moved := c.step(); moved == full {
			t.Errorf("a member is full: %v; coordinators change: %v", full, moved)
		}
	}
}

func TestOptionalMoveIsUndoneForARepair(t *testing.T) {
	m := newMover(Options{
		Gone: func(id ring.NodeID) bool { return id == "leaving" },
		Full: func(id ring.NodeID) bool { return id == "away" || id == "full" },
		Peer: func(id ring.NodeID) Replica { return &source{sick: id == "away" || id == "restarting"} },
	})
	for _, c := range []struct {
		members, next string
		undone        bool
	}{
		{"a b away", "a new away", true},
		{"a b away", "a b new", false},
		{"a leaving away", "a new away", false},
		{"a b restarting", "a new restarting", false},
		{"a b full", "a new full", false},
	} {
		if m.inVain(ring.Configuration{Members: ids(c.members), Next: ids(c.next)}) != c.undone {
			t.Errorf("want %+v", c)
		}
	}
}
