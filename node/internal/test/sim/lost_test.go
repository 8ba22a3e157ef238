package sim

import (
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/simtest"
)

// Two of five nodes die. Partitions of which both were members are lost until one of them is back; the others lack one replica, and get it soon: nobody waits for moves
// that cannot be decided.
func TestLostPartitionsDoNotHoldUpTheOthers(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 1, Nodes: 5, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 256, Timeout: 2 * time.Second, Moving: true, Gossiping: true, Plan: true})
		defer c.end()
		time.Sleep(10 * time.Second)
		c.crash(3)
		c.crash(4)
		time.Sleep(3 * time.Second)
		var holders []ring.Weighted
		for i := range 3 {
			holders = append(holders, ring.Weighted{Node: ring.Node{ID: nodeID(i)}})
		}
		c.holders.Store(&holders)
		began := time.Now()
		dead := func(id ring.NodeID) bool { return id == nodeID(3) || id == nodeID(4) }
		left := func() (lost, lacking int) {
			for _, conf := range c.nodes[0].current().configurations() {
				n := 0
				for _, id := range conf.Members {
					if dead(id) {
						n++
					}
				}
				if n == 2 {
					lost++
				} else if n == 1 || len(conf.Next) > 0 {
					lacking++
				}
			}
			return lost, lacking
		}
		for _, wait := range []time.Duration{10, 20, 30, 60, 120, 360} {
			time.Sleep(wait * time.Second)
			lost, lacking := left()
			t.Logf("after %v: %d partitions are lost, %d others lack a replica", time.Since(began), lost, lacking)
			if lacking == 0 {
				break
			}
		}
		if took := time.Since(began); took > time.Minute {
			t.Errorf("%v", took)
		}
	})
}
