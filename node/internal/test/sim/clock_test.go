package sim

import (
	"fmt"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/simtest"
)

// Machines whose clocks are an hour ahead until somebody sets them (they started with the hardware's, say) take writes afterwards, too, and after a restart: nobody's
// clock would have come to the stamps of before for that hour.
func TestWritesAfterClocksWereSetBack(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d nodes, restarted: %v", nodes, restart), func(t *testing.T) {
				simtest.Run(t, 1, func(t *testing.T) {
					c := NewCluster(Config{Seed: 1, Nodes: nodes, Quorum: ring.Quorum{N: nodes, R: nodes/2 + 1, W: nodes/2 + 1}, Partitions: 1, Timeout: time.Second})
					defer c.end()
					for _, n := range c.nodes {
						n.skew.Store(int64(time.Hour))
					}
					c.set(t, 0, "key", "ahead")
					time.Sleep(5 * time.Second)
					for i, n := range c.nodes {
						n.skew.Store(0)
						if restart {
							c.crash(i)
							c.start(i)
						}
					}
					for minute := range 70 { // the clock comes to where it was, and passes it
						for i := range c.nodes {
							c.set(t, i, "key", fmt.Sprint(minute, i))
							c.set(t, i, fmt.Sprint("new", minute, i), "value")
						}
						time.Sleep(time.Minute)
					}
					c.want(t, 0, "key", fmt.Sprint(69, nodes-1))
				})
			})
		}
	}
}

// A machine was paused, and its clock is behind by that until somebody sets it. Others have written meanwhile what its node is to coordinate: the ballots that it has are
// refused, and it cannot follow theirs. So it hands on what it is to write, and clients notice nothing.
func TestNodeWhoseClockIsBehind(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 1, Nodes: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 4, Timeout: time.Second})
		defer c.end()
		c.set(t, 0, "key0", "before")
		c.crash(0)
		time.Sleep(time.Minute)
		for k := range 10 {
			c.set(t, 1, fmt.Sprint("key", k), "meanwhile")
		}
		c.nodes[0].skew.Store(int64(-time.Minute))
		c.start(0)
		time.Sleep(5 * time.Second)
		for k := range 20 {
			for i := range c.nodes {
				c.set(t, i, fmt.Sprint("key", k), fmt.Sprint("by ", i))
				c.want(t, 2-i, fmt.Sprint("key", k), fmt.Sprint("by ", i))
			}
		}
	})
}

// ahead has clients write while the clocks of some nodes are an hour ahead, and then has these set back.
func (c *Cluster) ahead(t *testing.T, nodes ...int) {
	for _, i := range nodes {
		c.nodes[i].skew.Store(int64(time.Hour))
	}
	for k := range 10 {
		c.set(t, 0, fmt.Sprint("key", k), "ahead")
	}
	time.Sleep(5 * time.Second)
	for _, i := range nodes {
		c.nodes[i].skew.Store(0)
	}
}

// without0 writes, without node 0, which coordinated, what was written before and what was not.
func (c *Cluster) without0(t *testing.T) {
	t.Helper()
	c.crash(0)
	time.Sleep(5 * time.Second)
	for k := range 20 {
		c.set(t, 1+k%2, fmt.Sprint("key", k), "since")
		c.want(t, 2-k%2, fmt.Sprint("key", k), "since")
	}
}

// Who coordinates when the first member has died goes on from the stamps of before, too.
func TestNodeDiesAfterClocksWereSetBack(t *testing.T) {
	for _, late := range []bool{false, true} { // the last node's clock was right all the time
		t.Run(fmt.Sprint("one was right: ", late), func(t *testing.T) {
			simtest.Run(t, 1, func(t *testing.T) {
				c := NewCluster(Config{Seed: 1, Nodes: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second, Repairing: true, RepairPause: time.Second})
				defer c.end()
				if late {
					c.ahead(t, 0, 1)
				} else {
					c.ahead(t, 0, 1, 2)
				}
				time.Sleep(10 * time.Second)
				c.without0(t)
			})
		})
	}
}

// Two of three nodes start again within the hour: what the third one proposes they refuse until the clock is there, so it hands on what it is to write.
func TestNodesStartAgainAfterClocksWereSetBack(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 1, Nodes: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 4, Timeout: time.Second})
		defer c.end()
		c.ahead(t, 0, 1)
		for _, i := range []int{0, 1} {
			c.crash(i)
			c.start(i)
		}
		time.Sleep(5 * time.Second)
		for k := range 20 {
			for i := range c.nodes {
				c.set(t, i, fmt.Sprint("key", k), fmt.Sprint("by ", i))
			}
		}
	})
}

// One node founds a cluster while its clock is ahead, and others join when it has been set back.
func TestClusterGrowsAfterClockWasSetBack(t *testing.T) {
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprint("restarted: ", restart), func(t *testing.T) {
			simtest.Run(t, 1, func(t *testing.T) {
				c := NewCluster(Config{Seed: 1, Nodes: 3, Founders: 1, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second, Moving: true, Gossiping: true})
				defer c.end()
				c.ahead(t, 0)
				if restart {
					c.crash(0)
					c.start(0)
				}
				if err := c.nodes[0].current().Topology.Mover().Move(t.Context(), 0, []ring.NodeID{nodeID(0), nodeID(1), nodeID(2)}); err != nil {
					t.Fatal(err)
				}
				time.Sleep(10 * time.Second)
				if now := c.nodes[1].current().Table.Configuration(0); len(now.Members) != 3 || len(now.Next) > 0 {
					t.Fatalf("ten seconds after the move began: %+v", now)
				}
				for k := range 10 {
					c.set(t, k%3, fmt.Sprint("key", k), "grown")
				}
				c.without0(t)
			})
		})
	}
}
