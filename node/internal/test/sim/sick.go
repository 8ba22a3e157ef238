package sim

import (
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/quorum"
	"kai/node/record"
)

// stalling makes a coordinator stop between the steps of a round now and then, while its replica keeps answering.
type stalling struct {
	quorum.Stamps
	inc *incarnation
}

func (s stalling) Next(p ring.Partition, slot uint16) (record.Stamp, error) {
	c := s.inc.c
	r := rng{seed: mix(c.seed, 95, uint64(s.inc.index), uint64(p), uint64(time.Since(c.begun)))}
	if r.chance(c.Faults.Stall) {
		time.Sleep(r.between(time.Millisecond, c.Timeout/5))
	}
	return s.Stamps.Next(p, slot)
}

// sicken gives the last node one fault for a while. The other nodes and the links between them stay healthy.
func (c *Cluster) sicken(r *rng) {
	sick := len(c.nodes) - 1
	lasts := r.between(20*time.Millisecond, 600*time.Millisecond)
	switch r.intn(5) {
	case 0: // it is paused
		c.net.hold(sick, lasts)
		time.Sleep(lasts)
	case 1: // it is killed
		c.crash(sick)
		time.Sleep(lasts)
		c.start(sick)
	case 2: // its disk is frozen
		c.nodes[sick].hangs.Store(true)
		time.Sleep(lasts)
		c.crash(sick)
		c.nodes[sick].hangs.Store(false)
		c.start(sick)
	default: // what it sends or receives is lost, with one peer or with all
		outgoing, peers := r.chance(50), c.nodes[:sick]
		if r.chance(50) {
			peers = peers[r.intn(sick):][:1]
		}
		for _, on := range []bool{true, false} {
			for _, peer := range peers {
				if outgoing {
					c.net.setCut(sick, peer.index, on)
				} else {
					c.net.setCut(peer.index, sick, on)
				}
			}
			if on {
				time.Sleep(lasts)
			}
		}
	}
}
