package sim

import (
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/clock"
)

// heartbeats reads the other nodes' monotonic clocks through the network, as the pings of real links do.
func (i *incarnation) heartbeats() {
	for i.alive() {
		for _, n := range i.c.nodes {
			if n.index != i.index {
				i.ping(n)
			}
		}
		beat.Sleep(i.ctx, i.c.heartbeat)
	}
}

func (i *incarnation) ping(to *node) {
	asked := clock.Now()
	i.c.net.send(flow{from: i.index, to: to.index, key: "ping"}, nil, func() bool {
		peer := to.current()
		if peer == nil || !peer.alive() {
			return false
		}
		reading := peer.Monotonic.Mark(peer.monotonic())
		i.c.net.send(flow{from: to.index, to: i.index, key: "pong"}, nil, func() bool {
			i.Monotonic.Observe(reading, asked, clock.Now())
			return false
		})
		return false
	})
}

// monotonic is the clock that the node shows to its peers. All nodes share clock.Now, so a script models a suspended
// machine by starting it ahead and then removing the lead.
func (i *incarnation) monotonic() time.Duration {
	return clock.Now() + time.Duration(i.unsuspended.Load())
}
