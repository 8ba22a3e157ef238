package topology

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/placement"
)

// A slot is the number that makes a node's ballots and versions unique. An initial member's slot is its position in
// the founding. Any other node claims the first free slot in a write-once register, and slots are never reused.

const (
	// NoSlot is the slot of a node that has not claimed one. Such a node holds no partition and never proposes.
	NoSlot = ^uint16(0)

	slotMeta = "slot"
	// maxSkippedSlots is how many consecutive unavailable registers a node skips; they may have lost their quorum.
	maxSkippedSlots = 8
)

// StoredSlot returns the slot that self already owns, or NoSlot.
func StoredSlot(meta cluster.Meta, f ring.Founding, self ring.NodeID) (uint16, error) {
	if i := slices.IndexFunc(f.Nodes, func(n ring.Node) bool { return n.ID == self }); i >= 0 {
		return uint16(i), nil
	}
	stored, err := meta.Meta(slotMeta)
	if err != nil {
		return NoSlot, fmt.Errorf("load this node's slot: %w", err)
	}
	if len(stored) != 2 {
		return NoSlot, nil
	}
	return binary.BigEndian.Uint16(stored), nil
}

// Reachable reports whether a peer has connected to this node, or no peer exists that should have.
func (t *Topology) Reachable() bool {
	if t.o.Connected() {
		return true
	}
	return !slices.ContainsFunc(t.o.Membership.View().Nodes, func(n ring.NodeInfo) bool {
		return n.ID != t.o.Self && n.Alive && n.ClusterID != "" // its slot may not have been gossiped yet
	})
}

// acquireSlot loads or claims the slot, and publishes it.
func (t *Topology) acquireSlot(ctx context.Context) error {
	// An initial load may have taken hours since New. That time is no evidence that other nodes were down.
	t.resetSightings()
	slot, err := StoredSlot(t.o.Store, t.o.Founding, t.o.Self)
	if err != nil {
		return err
	}
	if slot == NoSlot {
		if slot, err = t.claimSlot(ctx); err != nil {
			return err
		}
		if err := cluster.PutMeta(ctx, t.o.Store, slotMeta, binary.BigEndian.AppendUint16(nil, slot)); err != nil {
			return fmt.Errorf("store this node's slot: %w", err)
		}
		t.o.Logger.Info("slot claimed", "slot", slot)
	}
	t.o.Coordinator.SetSlot(slot)
	t.o.Membership.SetSlot(slot)
	t.hasSlot.Store(true)
	return nil
}

func (t *Topology) claimSlot(ctx context.Context) (uint16, error) {
	// A node with a slot is assigned partitions. Moves to an unreachable node could neither finish nor be undone.
	// The claim is also the node's first ballot, and the cluster time would follow one from a clock that is ahead.
	for !t.Reachable() || !t.o.ClockChecked() {
		if !beat.Sleep(ctx, t.o.SlotRetry/10) {
			return NoSlot, ctx.Err()
		}
	}
	first, skipped := uint16(len(t.o.Founding.Nodes)), 0
	for slot := first; slot < NoSlot; {
		t.mover.Learn() // the register may have moved away from the initial members
		if t.slotInUse(slot) {
			slot++
			continue
		}
		owner, err := t.o.Coordinator.Decide(ctx, placement.SlotKey(slot), []byte(t.o.Self))
		switch {
		case err != nil:
			t.o.Logger.Debug("slot register is unavailable", "slot", slot, "error", err)
			if slot, skipped = slot+1, skipped+1; skipped > maxSkippedSlots {
				slot, skipped = first, 0 // this node may be cut off, and must not use up the slots
			}
			if !beat.Sleep(ctx, t.o.SlotRetry) {
				return NoSlot, ctx.Err()
			}
		case ring.NodeID(owner) == t.o.Self:
			return slot, nil
		default:
			slot, skipped = slot+1, 0
		}
	}
	return NoSlot, fmt.Errorf("cannot join cluster %s: all %d node slots are used; "+
		"run kai backup seal and bootstrap a new generation", t.o.Founding.ClusterID, NoSlot)
}

// slotInUse reports whether gossip shows another node with slot. A recovery may have lost the slot's register.
func (t *Topology) slotInUse(slot uint16) bool {
	return slices.ContainsFunc(t.o.Membership.View().Nodes, func(n ring.NodeInfo) bool {
		return n.ID != t.o.Self && n.Slot == int(slot)
	})
}

// restoreSlots rewrites the slot registers of all known nodes after a recovery.
func (t *Topology) restoreSlots(ctx context.Context) {
	for _, n := range t.o.Membership.View().Nodes {
		if n.Slot < len(t.o.Founding.Nodes) {
			continue
		}
		owner, err := t.o.Coordinator.Decide(ctx, placement.SlotKey(uint16(n.Slot)), []byte(n.ID))
		if err != nil || ring.NodeID(owner) != n.ID {
			t.o.Logger.Error("cannot confirm that the slot has a single owner; run kai recover --confirm again",
				"slot", n.Slot, "node", n.ID, "owner", string(owner), "error", err)
		}
	}
}
