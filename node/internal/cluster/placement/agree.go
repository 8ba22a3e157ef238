package placement

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// renewsAtOnce bounds the keys that are rewritten concurrently.
const renewsAtOnce = 16

// agree rewrites, in the joint configuration c, every key of p on which this node and the nodes in from differ. Those
// nodes are the write quorum of old members from which p was pulled.
//
// A state that all of them have accepted is chosen, so every later round sees it. A state that only some have accepted
// may not be chosen. The transfer's copy could still make it look chosen in the next configuration, while a round that
// was prepared without seeing it can still be accepted by a member that stays. Readers would then see first one state
// and then the other. The rewritten state has a higher ballot than both, which settles the key. If full disks refuse
// it, it still replaces the copy.
func (m *Mover) agree(ctx context.Context, p ring.Partition, c ring.Configuration, from []ring.NodeID) error {
	leaves, _, err := m.differing(ctx, p, c, from, message.Leaves)
	if err != nil || len(leaves) == 0 {
		return err
	}
	own, err := m.ballots(ctx, p, m.source(ctx, p, c, m.o.Self).Pages(replicas.Leaves(leaves)))
	if err != nil {
		return err
	}
	doubtful := map[string]bool{}
	for _, id := range from {
		theirs, err := m.ballots(ctx, p, m.source(ctx, p, c, id).Pages(replicas.Leaves(leaves)))
		if err != nil {
			return err
		}
		noteDiffering(doubtful, own, theirs)
	}
	anyFull := slices.ContainsFunc(c.Members, m.o.DiskFull)
	if anyFull && len(doubtful) > 0 && !slices.Contains(c.Members, m.o.Self) {
		m.spareChosen(ctx, p, c, leaves, own, doubtful)
	}
	return m.renewAll(ctx, p, doubtful)
}

// spareChosen removes the keys from doubtful whose copy a write quorum of the old members holds, counting those that
// were not pulled from. A rewrite that full disks refuse could leave no quorum that agrees on such a key.
func (m *Mover) spareChosen(
	ctx context.Context, p ring.Partition, c ring.Configuration, leaves []int,
	own map[string]record.Ballot, doubtful map[string]bool,
) {
	need, holders := replicas.ReadWrite.Size(m.o.Quorum, len(c.Members)), map[string]int{}
	for _, id := range c.Members {
		if !m.healthy(id) {
			continue
		}
		theirs, err := m.ballots(ctx, p, m.source(ctx, p, c, id).Pages(replicas.Leaves(leaves)))
		if err != nil {
			continue // the keys that needed this member stay in doubt
		}
		for key := range doubtful {
			if !own[key].IsZero() && theirs[key] == own[key] {
				holders[key]++
			}
		}
	}
	maps.DeleteFunc(doubtful, func(key string, _ bool) bool { return holders[key] >= need })
}

// lookAgain is how long a write that has reached one replica needs to reach the others.
const lookAgain = 5 * time.Millisecond

// differing returns the leaves of p in which any of the nodes differs from this one, and the latest of their purge
// fences. Most differences are writes in flight, so if at most few leaves differ, it compares again and keeps those
// that differ both times.
func (m *Mover) differing(
	ctx context.Context, p ring.Partition, c ring.Configuration, ids []ring.NodeID, few int,
) (leaves []int, fence record.Ballot, err error) {
	for again := false; ; again = true {
		own, _, err := m.source(ctx, p, c, m.o.Self).Sums(ctx, nil)
		if err != nil {
			return nil, fence, err
		}
		var asking errgroup.Group
		theirs, fences := make([][]uint64, len(ids)), make([]record.Ballot, len(ids))
		for i, id := range ids {
			asking.Go(func() (err error) {
				theirs[i], fences[i], err = m.source(ctx, p, c, id).Sums(ctx, nil)
				return err
			})
		}
		if err := asking.Wait(); err != nil {
			return nil, fence, err
		}
		leaves = slices.DeleteFunc(replicas.Differing(own, theirs...), func(leaf int) bool {
			return again && !slices.Contains(leaves, leaf)
		})
		if again || len(leaves) == 0 || len(leaves) > few {
			return leaves, latestFence(fences...), nil
		}
		time.Sleep(lookAgain)
	}
}

// noteDiffering adds the keys that two replicas do not hold at the same ballot.
func noteDiffering(keys map[string]bool, own, theirs map[string]record.Ballot) {
	for key, b := range own {
		if theirs[key] != b {
			keys[key] = true
		}
	}
	for key, b := range theirs {
		if own[key] != b {
			keys[key] = true
		}
	}
}

// renewAll has keys of p decided anew.
func (m *Mover) renewAll(ctx context.Context, p ring.Partition, keys map[string]bool) error {
	var group errgroup.Group
	var failed atomic.Int32
	group.SetLimit(renewsAtOnce)
	for _, key := range slices.Sorted(maps.Keys(keys)) { // in the same order each time, for the simulator
		group.Go(func() error {
			for range requestTries {
				if ctx.Err() != nil || failed.Load() > 0 {
					break
				}
				if m.o.Renew([]byte(key)) {
					return nil
				}
			}
			failed.Add(1)
			return fmt.Errorf("partition %d: cannot reconcile all %d keys on which the old members differ", p, len(keys))
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return ctx.Err()
}

// ballots returns the ballot of each record in the pages of p.
func (m *Mover) ballots(
	ctx context.Context, p ring.Partition, pages *replicas.Pager,
) (map[string]record.Ballot, error) {
	all := map[string]record.Ballot{}
	for pages.More() {
		page, err := pages.Next(ctx)
		if err != nil {
			return nil, err
		}
		for _, row := range page.Rows {
			all[string(row.Key)] = record.PeekBallot(row.Record)
		}
		if pages.More() {
			m.pacer(p).Spend(ctx, page.Bytes)
		}
	}
	return all, nil
}
