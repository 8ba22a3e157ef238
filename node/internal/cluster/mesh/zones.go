package mesh

import (
	"sync"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/peer"
)

// counted is a link whose bytes are counted. *peer.Client implements it.
type counted interface {
	Node() ring.NodeID
	Stats() peer.Stats
}

// zoneMeter adds up the bytes of links to other zones. Its totals never fall, whatever happens to a link or its zone.
type zoneMeter struct {
	mu             sync.Mutex
	remote         map[ring.NodeID]bool
	links          map[counted]traffic // what each running link had carried when it was last read
	sent, received uint64
}

type traffic struct{ sent, received uint64 }

// add starts to count a new link.
func (z *zoneMeter) add(l counted) {
	z.mu.Lock()
	defer z.mu.Unlock()
	if z.links == nil {
		z.links = map[counted]traffic{}
	}
	z.links[l] = traffic{}
}

// remove counts the last bytes of a link that has ended.
func (z *zoneMeter) remove(l counted) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.read(l)
	delete(z.links, l)
}

// setRemote names the nodes in other zones from now on.
func (z *zoneMeter) setRemote(remote map[ring.NodeID]bool) {
	z.mu.Lock()
	defer z.mu.Unlock()
	for l := range z.links {
		if remote[l.Node()] != z.remote[l.Node()] {
			z.read(l)
		}
	}
	z.remote = remote
}

func (z *zoneMeter) read(l counted) {
	stats, before := l.Stats(), z.links[l]
	if z.links[l] = (traffic{stats.BytesOut, stats.BytesIn}); z.remote[l.Node()] {
		z.sent += stats.BytesOut - before.sent
		z.received += stats.BytesIn - before.received
	}
}

// ShortestTrip returns the shortest round trip to a node since the last call, or 0 if there was none.
func (m *Mesh) ShortestTrip(id ring.NodeID) time.Duration {
	if l, ok := (*m.links.Load())[id]; ok {
		return l.TakeMinRTT()
	}
	return 0
}

// CrossZoneBytes returns the bytes of this node's requests to other zones, and of their replies. Each connection is
// counted only by the node that dialed it, so the sum over all nodes counts every byte once.
func (m *Mesh) CrossZoneBytes() (sent, received uint64) {
	z := &m.zones
	z.mu.Lock()
	defer z.mu.Unlock()
	for l := range z.links {
		z.read(l)
	}
	return z.sent, z.received
}
