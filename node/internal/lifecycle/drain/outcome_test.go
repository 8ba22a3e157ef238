package drain

import (
	"testing"
	"testing/synctest"

	"kai/node/internal/base/ring"
)

func TestFullPeerIsNoProof(t *testing.T) {
	for _, full := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 3, func(o *Options, _ *Cluster) {
				o.Gossip = editedGossip{o.Gossip, func(v *ring.View) { v.Nodes[1].Full = full }}
			})
			w.stop("a")
			if r := w.node("a").result; (r.Needed != nil) != full || (r.Proof == "") != full {
				t.Errorf("a peer is full: %t; result: %+v", full, r)
			}
		})
	}
}
