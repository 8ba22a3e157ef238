package mesh

import (
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/peer"
)

type fakeLink struct {
	id    ring.NodeID
	bytes uint64
}

func (l *fakeLink) Node() ring.NodeID { return l.id }
func (l *fakeLink) Stats() peer.Stats { return peer.Stats{BytesOut: l.bytes, BytesIn: 2 * l.bytes} }

func TestCrossZoneBytesNeverFall(t *testing.T) {
	m, near, far := New(), &fakeLink{id: "near"}, &fakeLink{id: "far"}
	expect := func(when string, want uint64) {
		t.Helper()
		if sent, received := m.CrossZoneBytes(); sent != want || received != 2*want {
			t.Errorf("%s: sent %d and received %d, want %d and %d", when, sent, received, want, 2*want)
		}
	}
	m.zones.setRemote(map[ring.NodeID]bool{"far": true})
	m.zones.add(near)
	m.zones.add(far)
	near.bytes, far.bytes = 1000, 10
	expect("at first", 10)
	far.bytes += 5
	m.zones.remove(far)
	expect("after a link has ended", 15)
	m.zones.add(&fakeLink{id: "far", bytes: 1})
	near.bytes += 1000
	m.zones.setRemote(map[ring.NodeID]bool{"near": true})
	near.bytes += 100
	expect("after the nodes have changed zones", 116)
}
