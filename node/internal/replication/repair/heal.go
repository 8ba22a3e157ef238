package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
	"kai/node/record"
)

const (
	// A failed attempt is repeated after minHealPause, and then twice as late each time, up to maxHealPause.
	minHealPause = 500 * time.Millisecond
	maxHealPause = 15 * time.Second
)

// healing is the state of the repair of damaged partitions.
type healing struct {
	turn chan struct{} // held while a partition is worked on

	mu        sync.Mutex
	obstacles map[ring.Partition]error // why the last attempt has failed
}

// Heal repairs the partitions that the local replica reports as damaged, until ctx ends. It does not rest as a pass
// does, because they lack a replica meanwhile.
func (r *Repairer) Heal(ctx context.Context, quorum ring.Quorum) error {
	if r.o.Local.DamageFound() == nil { // see undamaged
		return nil
	}
	var retry <-chan time.Time
	for pause := minHealPause; ; pause = min(2*pause, maxHealPause) {
		select {
		case <-ctx.Done():
			return nil
		case <-r.o.Local.DamageFound():
			pause = minHealPause
		case <-retry:
		}
		retry = nil
		for _, d := range r.Damaged() {
			if ctx.Err() == nil && r.heal(ctx, d.Partition, quorum, false) != nil {
				retry = time.After(pause)
			}
		}
	}
}

// AcceptLoss returns a damaged partition to service with the records that this replica and the reachable ones have.
// Only an operator may ask for that, because acknowledged writes may be missing afterwards.
func (r *Repairer) AcceptLoss(ctx context.Context, p ring.Partition, quorum ring.Quorum) error {
	return r.heal(ctx, p, quorum, true)
}

// Damaged lists this node's damaged partitions, in order.
func (r *Repairer) Damaged() (all []damage.Report) {
	h := &r.healing
	h.mu.Lock()
	defer h.mu.Unlock()
	for p := range ring.Partition(r.o.Partitions) {
		if kind := r.o.Local.Damage(p); kind != damage.None && r.o.Configuration(p).Has(r.o.Self) {
			all = append(all, damage.Report{Partition: p, Kind: kind, Obstacle: h.obstacles[p]})
		} else {
			delete(h.obstacles, p)
		}
	}
	return all
}

// heal makes one attempt at p, and records its result.
func (r *Repairer) heal(ctx context.Context, p ring.Partition, quorum ring.Quorum, force bool) (err error) {
	h := &r.healing
	select {
	case h.turn <- struct{}{}:
		defer func() { <-h.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	switch kind := r.o.Local.Damage(p); {
	case kind == damage.None:
		return nil
	case kind == damage.Corrupt && !force:
		err = r.healCorrupt(ctx, p)
	default:
		err = r.healLost(ctx, p, quorum, force)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case err == nil:
		delete(h.obstacles, p)
		r.Wake() // for the writes that it has missed meanwhile
		if !force {
			r.o.Logger.Info("a damaged partition is repaired", "partition", p)
		}
	case ctx.Err() == nil:
		if h.obstacles[p] == nil {
			r.o.Logger.Warn("a damaged partition cannot be repaired yet; see kai doctor", "partition", p, "error", err)
		}
		h.obstacles[p] = err
	}
	return err
}

// healCorrupt has the corrupt records of p rewritten from the other members.
func (r *Repairer) healCorrupt(ctx context.Context, p ring.Partition) error {
	c := r.o.Configuration(p)
	others := r.others(c)
	if slices.ContainsFunc(others, func(id ring.NodeID) bool { return r.o.Peer(id).Healthy() }) {
		if err := r.mend(ctx, p, c); err != nil {
			return err
		}
	}
	err := r.o.Local.Recheck(p)
	if errors.Is(err, record.ErrCorrupt) {
		return cmp.Or(r.unreachable(others), damage.ErrNoReplica)
	}
	return err
}

// others returns the members of c apart from this node, incoming ones included.
func (r *Repairer) others(c ring.Configuration) []ring.NodeID {
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(c.Members, c.Next))))
	return slices.DeleteFunc(all, func(id ring.NodeID) bool { return id == r.o.Self })
}

// unreachable names the first of the nodes whose link is down.
func (r *Repairer) unreachable(ids []ring.NodeID) error {
	for _, id := range ids {
		if !r.o.Peer(id).Healthy() {
			return fmt.Errorf("its replica on node %s is unreachable", id)
		}
	}
	return nil
}
