package sim

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/replication/decision"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/simtest"
	"kai/node/internal/test/testwait"
	"kai/node/record"
)

// pastMoves is a cluster of six nodes whose only partition starts on nodes 0 to 2.
type pastMoves struct {
	*Cluster
	t *testing.T
}

// afterMoves plays a story in a new cluster. Its nodes hear only of the moves that concern them, unless change says
// otherwise.
func afterMoves(t *testing.T, change func(*Config), story func(pastMoves) error) (err error) {
	cfg := Config{
		Seed: 1, Nodes: 6, Founders: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second,
		Moving: true, Repairing: true, RepairPause: 100 * time.Millisecond, PurgeAge: time.Millisecond,
	}
	if change != nil {
		change(&cfg)
	}
	simtest.Run(t, cfg.Seed, func(t *testing.T) {
		c := NewCluster(cfg)
		defer c.end()
		err = story(pastMoves{c, t})
	})
	return err
}

func mustPlayMoves(t *testing.T, change func(*Config), story func(pastMoves) error) {
	t.Helper()
	if err := afterMoves(t, change, story); err != nil {
		t.Error(err)
	}
}

func nodesNumbered(indexes ...int) (ids []ring.NodeID) {
	for _, i := range indexes {
		ids = append(ids, nodeID(i))
	}
	return ids
}

// moveTo has the first of the nodes, which must be a member, move the partition to them. It returns the final epoch.
func (c pastMoves) moveTo(indexes ...int) uint32 {
	c.t.Helper()
	driver, next := c.nodes[indexes[0]].current(), nodesNumbered(indexes...)
	if err := driver.Topology.Mover().Move(c.t.Context(), 0, next); err != nil {
		c.t.Fatal(err)
	}
	testwait.Until(c.t, "the move has ended", func() bool {
		now := driver.Table.Configuration(0)
		return len(now.Next) == 0 && slices.Equal(now.Members, next)
	})
	return driver.Table.Configuration(0).Epoch
}

// keep waits for purging, and requires that the nodes store records of exactly these decisions. Tombstones count.
func (c pastMoves) keep(epochs []uint32, indexes ...int) error {
	time.Sleep(3 * time.Second)
	for _, i := range indexes {
		var stored []uint32
		err := c.nodes[i].current().Replica.Heads(0, nil, func(key, _ []byte, _ int) error {
			if epoch, ok := decision.Epoch(key); ok {
				stored = append(stored, epoch)
			}
			return nil
		})
		slices.Sort(stored)
		if err != nil || !slices.Equal(stored, epochs) {
			return errors.Join(err, fmt.Errorf("node %d stores the decisions %v, want %v", i, stored, epochs))
		}
	}
	return nil
}

func TestDecisionsArePurged(t *testing.T) {
	for name, snapshots := range map[string]bool{"from peers": false, "from snapshots": true} {
		t.Run(name, func(t *testing.T) {
			mustPlayMoves(t, func(cfg *Config) { cfg.Snapshots = snapshots }, func(c pastMoves) error {
				c.set(c.t, 0, "key", "value")
				for i := range 8 {
					members := []int{(i + 1) % 6, (i + 2) % 6, (i + 3) % 6}
					epoch := c.moveTo(members...)
					if snapshots {
						c.snapshot(c.t) // may hold obsolete decisions
						time.Sleep(time.Second)
						c.snapshot(c.t)
					}
					if err := c.keep([]uint32{epoch}, members...); err != nil {
						return err
					}
				}
				c.want(c.t, 2, "key", "value")
				return nil
			})
		})
	}
}

// A member that was down during the deletion does not bring the decisions back.
func TestDecisionsOfAStaleReplicaArePurged(t *testing.T) {
	mustPlayMoves(t, nil, func(c pastMoves) error {
		epoch := c.moveTo(0, 1, 3)
		c.crash(1)
		time.Sleep(time.Second)
		c.start(1)
		return c.keep([]uint32{epoch}, 0, 1, 3)
	})
}

// The only survivor has missed a deletion, and the recovery skips to a far higher epoch.
func TestDecisionsBeforeARecoveryArePurged(t *testing.T) {
	mustPlayMoves(t, func(cfg *Config) { cfg.Gossiping = true }, func(c pastMoves) error {
		c.moveTo(0, 1, 3)
		c.crash(1)
		time.Sleep(time.Second)
		c.crash(0)
		c.crash(3)
		c.start(1)
		time.Sleep(time.Second)
		c.recover(c.t, 1)
		return c.keep(nil, 1)
	})
}

const decidedTwice = "epoch 2 was decided twice"

// lateMover has a node that knows only the first configuration begin a move, after the decision for that epoch has been
// deleted. If purged is true, its tombstone is gone too. The incoming member is as far behind, and would follow it.
func lateMover(t *testing.T, purged bool) error {
	return afterMoves(t, func(cfg *Config) { cfg.Repairing = purged }, func(c pastMoves) error {
		stored := []uint32{2, c.moveTo(0, 1, 3)}
		if purged {
			stored = stored[1:]
		}
		if err := c.keep(stored, 0, 1, 3); err != nil {
			return err
		}
		late := c.nodes[5].current()
		if epoch := late.Table.Configuration(0).Epoch; epoch != 1 {
			return fmt.Errorf("the late mover is already at epoch %d", epoch)
		}
		refused := late.Topology.Mover().Move(c.t.Context(), 0, nodesNumbered(0, 1, 4))
		register := c.ask(c.t, 0, record.Op{Kind: record.Get, Key: placement.DecisionKey(0, 2, 1)})
		if again, _ := placement.DecodeConfiguration(register.Value); again.Has(nodeID(4)) {
			return fmt.Errorf("%s: %v", decidedTwice, again)
		}
		if refused == nil || register.Status != record.NotFound {
			return fmt.Errorf("the late move ended with %v, and left %+v", refused, register)
		}
		// The mover has learned the current configuration, so its next attempt succeeds.
		return late.Topology.Mover().Move(c.t.Context(), 0, nodesNumbered(0, 1, 4))
	})
}

func TestLateMoverDecidesNothing(t *testing.T) {
	for _, purged := range []bool{false, true} {
		if err := lateMover(t, purged); err != nil {
			t.Errorf("tombstone purged: %t: %v", purged, err)
		}
	}
}

func TestMutantDecidesLate(t *testing.T) {
	mutant.Catch(t, decidedTwice, func() error { return lateMover(t, true) }, "decision.Late")
}

// earlyDeletion sends a deletion to members that have not reached the decision's epoch, so a rival can still propose.
func earlyDeletion(c pastMoves) error {
	key, coordinator := placement.DecisionKey(0, 2, 1), c.nodes[0].current().Coordinator
	if _, err := coordinator.Decide(c.t.Context(), key, []byte("first")); err != nil {
		return err
	}
	c.ask(c.t, 0, record.Op{Kind: record.Delete, Key: key})
	chosen, err := coordinator.Decide(c.t.Context(), key, []byte("rival"))
	if err == nil && string(chosen) != "first" {
		return errors.New(decidedTwice)
	}
	return err
}

func TestDecisionOutlastsAnEarlyDeletion(t *testing.T) { mustPlayMoves(t, nil, earlyDeletion) }

func TestMutantDeletesADecisionEarly(t *testing.T) {
	mutant.Catch(t, decidedTwice, func() error { return afterMoves(t, nil, earlyDeletion) }, "decision.Early")
}
