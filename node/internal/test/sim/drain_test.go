package sim

import (
	"slices"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/simtest"
)

// A new node dies while partitions move to it, and another one is to leave. It has handed over long before the dead one is given up: with both of them gone, partitions would have lost their quorum.
func TestWhoLeavesAwaitsNoMovesToTheDead(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 1, Nodes: 6, Founders: 5, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 256, Timeout: 2 * time.Second, Moving: true, ReplaceAfter: 2 * time.Minute, Tick: 200 * time.Millisecond})
		defer c.end()
		time.Sleep(10 * time.Second)
		c.join(5)
		holds := func(i int) (members, coming int) {
			for _, conf := range c.newestOf() {
				if slices.Contains(conf.Members, nodeID(i)) {
					members++
				} else if slices.Contains(conf.Next, nodeID(i)) {
					coming++
				}
			}
			return members, coming
		}
		for members, coming := 0, 0; members < 10 || coming < 4; members, coming = holds(5) {
			time.Sleep(time.Millisecond)
		}
		c.crash(5)
		leaver := c.nodes[4].current()
		requestDrain(t, leaver, false)
		began := time.Now()
		for left := 1; left > 0; {
			time.Sleep(time.Second)
			members, coming := holds(4)
			if left = members + coming; time.Since(began) > 5*time.Minute {
				t.Fatalf("it still holds %d partitions", left)
			}
		}
		if took := time.Since(began); took > 30*time.Second {
			t.Errorf("it has handed over after %v", took)
		}
	})
}

// A cluster grows while one of its nodes leaves. That one hands over first: it may have little time, while those that are new lack nothing.
func TestWhoLeavesComesFirst(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 1, Nodes: 12, Founders: 6, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 512, Timeout: 2 * time.Second, Moving: true, ReplaceAfter: 2 * time.Minute, Tick: 200 * time.Millisecond})
		defer c.end()
		time.Sleep(10 * time.Second)
		for i := 6; i < 12; i++ {
			c.join(i)
		}
		moved := func() (moves, left int) {
			for _, conf := range c.newestOf() {
				moves += int(conf.Epoch / 2)
				if conf.Has(nodeID(4)) {
					left++
				}
			}
			return moves, left
		}
		for moves := 0; moves < 10; moves, _ = moved() {
			time.Sleep(time.Millisecond)
		}
		leaver := c.nodes[4].current()
		requestDrain(t, leaver, false)
		before, held := moved()
		moves, left := before, held
		for ; left > 0; moves, left = moved() {
			time.Sleep(10 * time.Millisecond)
		}
		if others := moves - before - held; others > held/4 {
			t.Errorf("%d partitions were handed over, and %d others moved meanwhile", held, others)
		}
	})
}
