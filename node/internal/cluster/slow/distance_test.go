package slow

import (
	"testing"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
)

// place puts the nodes into zones, by turns, and sets the round trip to each.
func (w *world) place(zones string, trips ...time.Duration) {
	for i, trip := range trips {
		id := ring.NodeID(rune('a' + i))
		w.gossip(id, func(info *ring.NodeInfo) { info.Zone = string(zones[i%len(zones)]) })
		w.nodes[id].distance.Store(int64(trip * time.Millisecond))
	}
}

func TestZonesAreComparedByDistance(t *testing.T) {
	for name, c := range map[string]struct {
		zones         string
		trips         []time.Duration // in milliseconds
		distant, slow string
	}{
		"a sick zone":              {"xyz", []time.Duration{1, 1, 20}, "c", "c"},
		"a sick zone of two nodes": {"xyz", []time.Duration{1, 1, 20, 1, 1, 20}, "cf", "cf"},
		"one sick node of a zone":  {"xyz", []time.Duration{1, 1, 20, 1, 1, 1}, "", ""},
		"uneven zones":             {"xyz", []time.Duration{1, 1, 3}, "", ""},
		"very uneven zones":        {"xyz", []time.Duration{1, 1, 8}, "c", ""},
		"all are far apart":        {"xyz", []time.Duration{60, 60, 90}, "", ""},
		"two zones":                {"xxy", []time.Duration{1, 1, 20}, "", ""},
		"most zones are far":       {"vwxyz", []time.Duration{1, 1, 20, 20, 20}, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, len(c.trips), func(w *world) {
				w.place(c.zones, c.trips...)
				w.expect(15*time.Second, c.slow, "")
				got := ""
				for _, n := range w.nodes["a"].table.Nodes() {
					if n.Distant.Load() {
						got += string(n.ID)
					}
				}
				if got != c.distant {
					t.Errorf("the distant nodes are %q, want %q", got, c.distant)
				}
				for _, n := range w.nodes {
					n.distance.Store(int64(time.Millisecond))
				}
				w.expect(30*time.Second, "", "")
			})
		})
	}
}

func TestReachNeedsTwoWindowsAndDoesNotFlap(t *testing.T) {
	var d distances
	for i, c := range []struct {
		trip time.Duration
		want reach
	}{{60, near}, {10, near}, {45, near}, {45, distant}, {51, distant}, {51, far}, {45, far}, {10, near}} {
		d.update(map[uint64]time.Duration{1: 10 * time.Millisecond, 2: c.trip * time.Millisecond})
		if d.held[2] != c.want {
			t.Errorf("window %d: reach %d, want %d", i, d.held[2], c.want)
		}
	}
}

func TestHungDisksReachTheTable(t *testing.T) {
	play(t, 3, func(w *world) {
		for _, hung := range []bool{true, false} {
			w.gossip("b", func(info *ring.NodeInfo) { info.Hung = hung })
			time.Sleep(5 * time.Second)
			if got := w.nodes["a"].table.Node("b").HungFor(clock.Now()); (got > 3*time.Second) != hung {
				t.Errorf("hung is %v, and the table says for %v", hung, got)
			}
		}
	})
}
