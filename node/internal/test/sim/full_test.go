package sim

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// fill fills a node's disk for good, as another program would. Clients then try to overwrite some keys.
func (r *rollout) fill(i int) {
	r.nodes[i].full.Store(true)
	membership{r.nodes[i].current()}.SetFull(true)
	for k := range 16 {
		r.writes.put(r.nodes[0].current(), fmt.Sprint("key", 16*i+k), 100)
	}
}

const movesBlocked = "the moves do not end"

// awaitRoom waits until every partition has a write quorum with room, and checks reads and writes through a node.
func (r *rollout) awaitRoom(through int) error {
	isFull := func(id ring.NodeID) bool { return r.nodes[r.index[id]].full.Load() }
	cramped := func(c ring.Configuration) bool {
		return len(c.Next) > 0 || len(slices.DeleteFunc(slices.Clone(c.Members), isFull)) < r.Quorum.W
	}
	if !r.until(settleWithin, func() bool { return !slices.ContainsFunc(r.newestOf(), cramped) }) {
		return fmt.Errorf("%s: %v", movesBlocked, r.newestOf())
	}
	var fresh ledger
	for k := range 32 {
		fresh.put(r.nodes[through].current(), fmt.Sprint("new", k), 100)
	}
	if len(fresh.keys) < 32 {
		return fmt.Errorf("only %d of 32 writes succeed", len(fresh.keys))
	}
	return r.serves(through)
}

// replace starts a node, and then drains and stops an old one.
func (r *rollout) replace(old, successor int) error {
	r.join(successor)
	if err := r.ready(successor, settleWithin); err != nil {
		return err
	}
	return r.remove(old)
}

// remove drains and stops a node.
func (r *rollout) remove(old int) error {
	draining := func() bool { return r.nodes[old].current().Drain.SetDrain(true, false) == nil }
	if !r.until(settleWithin, draining) || !r.until(settleWithin, func() bool { return r.held(old) == 0 }) {
		return errors.New(movesBlocked)
	}
	return r.terminate(old).Err
}

func lossless(c *Config) { c.Faults.Drop = 0 }

// Two of three disks fill, so refused writes stay on the third. One new node must bring writes back.
func playNodeBesideFullDisks(seed uint64) error {
	r := newRollout(seed, 3, lossless)
	defer r.end()
	r.fill(2)
	r.fill(1)
	r.join(3)
	return r.awaitRoom(3)
}

// All disks fill, one after the other, and a rollout replaces one node at a time. The first moves have a quorum with
// room neither before nor afterwards.
func playRolloutOfFullDisks(seed uint64) error {
	r := newRollout(seed, 3, lossless)
	defer r.end()
	for i := range 3 {
		r.fill(2 - i)
	}
	if err := r.replace(0, 3); err != nil {
		return err
	}
	// Node 4 may take node 2's place before the drain of node 1 begins, because that gives a partition a write quorum
	// with room. Node 2 stays full, so only the next new node can then take node 1's.
	err := r.replace(1, 4)
	relievedOther := func(c ring.Configuration) bool {
		return !c.Has(nodeID(1)) || len(c.Next) == 0 && c.Has(nodeID(4)) && !c.Has(nodeID(2))
	}
	waits := err != nil && r.held(1) > 0
	for _, c := range r.newestOf() {
		waits = waits && relievedOther(c)
	}
	if err != nil && !waits {
		return err
	}
	if err := r.replace(2, 5); err != nil {
		return err
	}
	if waits {
		if err := r.remove(1); err != nil {
			return err
		}
	}
	return r.awaitRoom(3)
}

// One member is dead and another is full, so the repair has no write quorum of the old members.
func playRepairBesideAFullDisk(seed uint64) error {
	r := newRollout(seed, 3, func(c *Config) { c.Faults.Drop, c.ReplaceAfter = 0, 2*time.Second })
	defer r.end()
	r.fill(1)
	r.crash(2)
	r.join(3)
	if !r.until(settleWithin, func() bool { return r.held(2) == 0 }) {
		return errors.New(movesBlocked)
	}
	return r.awaitRoom(3)
}

// The only node is full. It gets a partner, which stores the writes that it refuses, and then leaves.
func playSuccessorOfAFullNode(seed uint64) error {
	r := newRollout(seed, 1, lossless)
	defer r.end()
	r.join(1)
	if err := r.ready(1, settleWithin); err != nil {
		return err
	}
	r.fill(0)
	draining := func() bool { return r.nodes[0].current().Drain.SetDrain(true, true) == nil }
	if !r.until(settleWithin, draining) || !r.until(settleWithin, func() bool { return r.held(0) == 0 }) {
		return errors.New(movesBlocked)
	}
	return r.serves(1)
}

func fullDisks() tales {
	return tales{
		"a node is added":  {playNodeBesideFullDisks, "placement.Relieve", movesBlocked},
		"all are replaced": {playRolloutOfFullDisks, "quorum.RenewsWhenFull", movesBlocked},
		"a pair shrinks":   {playSuccessorOfAFullNode, "quorum.RenewsWhenFull", movesBlocked},
		"a member is dead": {playRepairBesideAFullDisk, "quorum.RenewsWhenFull", movesBlocked},
	}
}

func withSpare(c *Config) { c.Nodes, c.Founders, c.Moving, c.Gossiping = 4, 3, true, true }

func (s *stage) setFull(full bool, nodes ...int) {
	time.Sleep(10 * time.Millisecond)
	for _, i := range nodes {
		s.nodes[i].full.Store(full)
	}
}

// valueAt reads the key "key" through a node. It is empty if the get fails.
func (s *stage) valueAt(i int) string {
	return string(s.ask(s.t, i, record.Op{Kind: record.Get, Key: []byte("key")}).Value)
}

// A write that two full disks have refused must neither be read nor hide the stored value.
func readAfterRefusedWrite(s *stage) error {
	s.set(s.t, 0, "key", "stored")
	s.setFull(true, 1, 2)
	s.once(0, record.Set, "refused")
	for i := range 3 {
		if value := s.valueAt(i); value != "stored" {
			return fmt.Errorf("node %d reads %q", i, value)
		}
	}
	return nil
}

// Nodes 0 and 2 each hold a proposal that is not chosen. Node 3 copies the lower one, and then its disk fills too. If
// the move ended with that copy, nodes 0 and 3 would pass for a quorum.
func copyOnAFullDisk(s *stage) error {
	s.set(s.t, 0, "key", "stored")
	time.Sleep(3 * time.Second)
	for _, holder := range []int{0, 2} {
		r := s.newRival()
		r.prepare(1, holder)
		if !r.accept(fmt.Sprint("from ", holder), holder) {
			s.t.Fatalf("node %d refuses the proposal", holder)
		}
	}
	s.setFull(true, 0, 1, 2)
	s.delay(func(from, _ int, call *message.Call) time.Duration {
		if from == 3 && call.Kind == message.Prepare && string(call.Key) == "key" {
			s.nodes[3].full.Store(true)
		}
		return 0
	})
	if err := s.node(0).Topology.Mover().Move(s.t.Context(), 0, nodeIDs(0, 3, 2)); err != nil {
		return err
	}
	time.Sleep(time.Second)
	s.delay(func(int, int, *message.Call) time.Duration { return 0 })
	s.setFull(false, 3)
	time.Sleep(3 * time.Second)
	if c := s.node(0).Table.Configuration(0); c.Has(nodeID(1)) {
		return fmt.Errorf("%s: %v", movesBlocked, c)
	}
	s.setFull(false, 0, 2)
	var first, second string
	s.without(2, func() { first = s.valueAt(0) })
	time.Sleep(time.Second)
	s.without(3, func() { second = s.valueAt(0) })
	if first == "" || first != second {
		return fmt.Errorf("the value changes without a write: %q, then %q", first, second)
	}
	return nil
}

func TestFullDisks(t *testing.T) {
	fullDisks().check(t, check)
	t.Run("a read", func(t *testing.T) { checkScript(t, onStage(nil, readAfterRefusedWrite)) })
	t.Run("a copy", func(t *testing.T) { checkScript(t, onStage(withSpare, copyOnAFullDisk)) })
}

func TestFullDiskMutants(t *testing.T) {
	fullDisks().catchForced(t)
	t.Run("a read", func(t *testing.T) {
		catchScript(t, `reads "refused"`, onStage(nil, readAfterRefusedWrite), "quorum.AgreesAround")
	})
	t.Run("a copy", func(t *testing.T) {
		catchScript(t, "changes without a write", onStage(withSpare, copyOnAFullDisk), "quorum.ReplacesCopy")
	})
}

// One disk has missed acknowledged writes before the others filled. A move must leave those keys readable.
func TestMoveKeepsKeysOfFullDisksReadable(t *testing.T) {
	check(t, "drain", func(seed uint64) error {
		r := newRollout(seed, 3, func(c *Config) { c.Faults = Faults{} })
		defer r.end()
		r.fill(2)
		r.nodes[0].full.Store(true)
		r.fill(1)
		r.fill(0)
		if err := r.replace(0, 3); err != nil {
			return err
		}
		return r.serves(3)
	})
}
