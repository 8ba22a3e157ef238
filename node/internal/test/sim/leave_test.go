package sim

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/simtest"
	"kai/node/internal/test/testwait"
	"kai/node/record"
)

// A node that leaves may be the only one that has not heard what moves to it: with W=N the partition could decide nothing without it, not even to take the move back. So it asks
// all others before it goes, and is not answered by what they knew before.
func TestWhoLeavesKnowsWhatMovesToIt(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 1, Nodes: 3, Founders: 2, Quorum: ring.Quorum{N: 3, R: 1, W: 3}, Partitions: 1, Timeout: time.Second, Moving: true, Gossiping: true})
		defer c.end()
		time.Sleep(5 * time.Second)
		leaver := c.nodes[2].current()
		if !leaver.Topology.Mover().Informed() {
			t.Fatal("the others have not told what they know")
		}
		cut := func(on bool) {
			for i := range 2 {
				c.net.setCut(i, 2, on)
				c.net.setCut(2, i, on)
			}
		}
		cut(true)
		joint := ring.Configuration{Epoch: 2, Members: []ring.NodeID{nodeID(0), nodeID(1)}, Next: []ring.NodeID{nodeID(0), nodeID(1), nodeID(2)}}
		c.nodes[1].current().adopt(0, joint)
		leaver.Topology.Mover().Doubt()
		for range 100 {
			if time.Sleep(10 * time.Millisecond); leaver.Topology.Mover().Informed() {
				t.Fatal("nobody can have answered")
			}
		}
		cut(false)
		for !leaver.Topology.Mover().Informed() {
			time.Sleep(time.Millisecond)
		}
		if conf := leaver.Table.Configuration(0); !conf.Has(leaver.id) && conf.Epoch < 3 {
			t.Errorf("it knows only %+v", conf)
		}
	})
}

// Whatever the quorum, a cluster grows from one node to N, and goes back to one, while clients write. Who leaves, leaves those that stay with everything.
func TestGrowsToNAndShrinksToOne(t *testing.T) {
	for _, q := range []ring.Quorum{{N: 3, R: 2, W: 2}, {N: 4, R: 1, W: 4}, {N: 5, R: 3, W: 3}, {N: 6, R: 2, W: 5}} {
		t.Run(q.String(), func(t *testing.T) {
			eachSeed(t, envInt("SEEDS", 5), func(t *testing.T, seed uint64) error {
				simtest.Run(t, seed, func(t *testing.T) { toNAndBack(t, q, seed) })
				return nil
			})
		})
	}
}

func toNAndBack(t *testing.T, q ring.Quorum, seed uint64) {
	c := NewCluster(Config{Seed: seed, Nodes: q.N, Founders: 1, Quorum: q, Partitions: 4, Timeout: 400 * time.Millisecond, Moving: true, ReplaceAfter: time.Second, Tick: 20 * time.Millisecond,
		Faults: Faults{Drop: 1, Duplicate: 3, Slow: 5}})
	defer c.end()
	h := &history{start: time.Now()}
	var clients sync.WaitGroup
	for i := range 3 {
		clients.Go(func() {
			cl := &client{c: c, h: h, id: i, r: rng{seed: mix(seed, 77, uint64(i))}, seen: map[string]record.Version{}, load: Load{Clients: 3, Ops: 60, Keys: 6, Gap: 300 * time.Millisecond}}
			cl.run()
		})
	}
	wait := func(nodes int) {
		t.Helper()
		for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
			confs := c.newestOf()
			at := slices.IndexFunc(confs, func(conf ring.Configuration) bool {
				return len(conf.Next) > 0 || len(conf.Members) != nodes || slices.ContainsFunc(conf.Members, func(id ring.NodeID) bool { return c.index[id] >= nodes })
			})
			if at < 0 {
				return
			}
			if time.Since(start) > settleWithin {
				t.Fatalf("%d nodes: partition %d is at %+v", nodes, at, confs[at])
			}
		}
	}
	for i := 1; i < q.N; i++ {
		c.join(i)
		wait(i + 1)
	}
	for i := q.N - 1; i > 0; i-- {
		inc := c.nodes[i].current()
		requestDrain(t, inc, true)
		if !c.drain(inc) {
			t.Fatalf("node %d does not come to leave: %+v", i, inc.configurations())
		}
		wait(i)
	}
	clients.Wait()
	for k := range 6 {
		if why := c.nodes[0].current().read(h, fmt.Sprintf("key%d", k)); why != "" {
			t.Error(why)
		}
	}
	h.excuses().limit(t, indefinite, 10)
	if v := judge(h.sorted()); v != porcupine.Ok {
		t.Errorf("history: %v", v)
	}
}

// requestDrain runs kai drain. It retries, because gossip may briefly show too few live nodes.
func requestDrain(t *testing.T, inc *incarnation, shrink bool) {
	t.Helper()
	testwait.Until(t, "the node accepts the drain", func() bool { return inc.Drain.SetDrain(true, shrink) == nil })
}
