package sim

import (
	"slices"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/simtest"
)

// The only survivor of the register's partition still holds a delayed flush that has since run. Running it again would
// remove the writes of all partitions.
func TestRecoveryRepeatsNoDelayedFlush(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := eraCluster(1, func(cfg *Config) {
			*cfg = replaceable(1)
			cfg.Nodes, cfg.Founders, cfg.FlushTick = 4, 3, 100*time.Millisecond
		})
		defer c.end()
		c.join(3)
		time.Sleep(time.Second)
		members := c.nodes[0].current().Table.Configuration(0).Members
		outsider := slices.IndexFunc(c.nodes, func(n *node) bool { return !slices.Contains(members, n.id) })
		survivor := c.index[members[2]]
		c.flushAll(outsider, 2*time.Second)
		time.Sleep(time.Second)
		c.crash(survivor)
		time.Sleep(3 * time.Second)
		c.crash(c.index[members[0]])
		c.crash(c.index[members[1]])
		c.start(survivor)
		time.Sleep(2 * c.ReplaceAfter)
		flushed := c.nodes[outsider].current().Keys.Era()
		if flushed == 0 {
			t.Fatal("the flush did not run")
		}
		c.recover(t, survivor)
		keys := c.fill(survivor, "key", 10)
		time.Sleep(30 * time.Second)
		if era := c.nodes[outsider].current().Keys.Era(); era != flushed {
			t.Errorf("era %d after the recovery, want %d", era, flushed)
		}
		if err := c.expect(survivor, keys, true); err != nil {
			t.Error(err)
		}
		c.flushAll(survivor, time.Second)
		time.Sleep(3 * time.Second)
		if err := c.expect(survivor, keys, false); err != nil {
			t.Errorf("a new delayed flush did not run: %v", err)
		}
	})
}

// The new members of a partition finish its move and take writes, while a quorum of the old ones has not heard of that.
func TestListingAtTheEndOfAMove(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := eraCluster(1, func(cfg *Config) {
			cfg.Nodes, cfg.Founders, cfg.Partitions, cfg.FlushTick = 4, 3, 1, time.Hour
		})
		defer c.end()
		old := []ring.NodeID{nodeID(0), nodeID(1), nodeID(2)}
		next := []ring.NodeID{nodeID(2), nodeID(3), nodeID(1)}
		for _, n := range c.nodes {
			n.current().adopt(0, ring.Configuration{Epoch: 2, Members: old, Next: next})
		}
		time.Sleep(time.Second)
		separate := func(on bool) {
			for _, behind := range []int{0, 1} {
				for _, ahead := range []int{2, 3} {
					c.net.setCut(behind, ahead, on)
					c.net.setCut(ahead, behind, on)
				}
			}
		}
		separate(true)
		for _, n := range c.nodes[2:] {
			n.current().adopt(0, ring.Configuration{Epoch: 3, Members: next})
		}
		time.Sleep(3 * time.Second)
		keys := c.fill(2, "key", 1)
		if got, err := c.list(0); err == nil && !slices.Equal(got, keys) {
			t.Errorf("listed %q, want %q or an error", got, keys)
		}
		separate(false)
		time.Sleep(3 * time.Second)
		if got, err := c.list(0); err != nil || !slices.Equal(got, keys) {
			t.Errorf("listed %q, want %q: %v", got, keys, err)
		}
	})
}
