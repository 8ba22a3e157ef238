package slow

import (
	"maps"
	"slices"
	"time"

	"kai/node/internal/replication/pace"
)

// distanceWindow is the time over which the shortest round trip to a zone is taken. Load delays most messages, but
// only the network delays all of them.
const distanceWindow = 2 * time.Second

// reach is how a zone's round trip compares with that of the other zones.
type reach uint8

const (
	near    reach = iota
	distant       // see pace.Node.Distant
	far           // see pace.Node.Far
)

// reachOf compares a zone's round trip with the usual one. The lag of a far zone exceeds the tolerance that writes of
// one usual round trip would have.
func reachOf(trip, usual time.Duration) reach {
	switch {
	case trip > max(5*usual, usual+10*time.Millisecond):
		return far
	case trip > max(3*usual, usual+3*time.Millisecond):
		return distant
	}
	return near
}

// distances is the reach of the other zones, by their hashes.
type distances struct {
	measured time.Time
	last     map[uint64]reach // in the last window
	held     map[uint64]reach // in each of the last two
}

// update takes the shortest round trips of a window. The usual one is their lower median, so at least half of the other
// zones are always near.
func (d *distances) update(trips map[uint64]time.Duration) {
	sorted := slices.Sorted(maps.Values(trips))
	last, held := map[uint64]reach{}, map[uint64]reach{}
	for zone, trip := range trips {
		usual := sorted[(len(sorted)-1)/2]
		kept := min(d.held[zone], reachOf(trip+trip/4, usual)) // so that a zone at a threshold does not flap
		last[zone] = max(reachOf(trip, usual), kept)
		held[zone] = min(last[zone], d.last[zone])
	}
	d.last, d.held = last, held
}

// measureZones sets the nodes' Distant and Far flags, once in each window. d.mu is held.
func (d *Detector) measureZones(now time.Time, nodes []*pace.Node) {
	if now.Sub(d.distances.measured) < distanceWindow {
		return
	}
	d.distances.measured = now
	trips := map[uint64]time.Duration{}
	for _, n := range nodes {
		zone := d.zones[n.ID]
		if zone == 0 || !d.remote[n.ID] {
			continue
		}
		if trip := d.o.ShortestTrip(n.ID); trip > 0 && (trips[zone] == 0 || trip < trips[zone]) {
			trips[zone] = trip
		}
	}
	d.distances.update(trips)
	for _, n := range nodes {
		reach := d.distances.held[d.zones[n.ID]]
		n.Distant.Store(reach >= distant)
		n.Far.Store(reach == far)
	}
}
