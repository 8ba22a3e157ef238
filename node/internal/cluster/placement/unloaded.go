package placement

import (
	"context"
	"fmt"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/record"
)

// pullRegisters is pull for a partition that the cluster could not load from its initial snapshot. The clients' records
// are still in the bucket, so only the cluster's registers move, and a new member withholds the partition in turn.
// It returns false if the partition turns out to be served, and so needs an ordinary pull.
func (m *Mover) pullRegisters(ctx context.Context, p ring.Partition, c ring.Configuration) (bool, error) {
	need := replicas.ReadWrite.Size(m.o.Quorum, len(c.Members))
	var held []map[string]record.Ballot
	var fence record.Ballot
	var failed error
	for _, id := range m.sources(c.Members) {
		if len(held) == need {
			break
		}
		var f record.Ballot
		var theirs map[string]record.Ballot
		var err error
		if !slices.Contains(c.Members, m.o.Self) {
			f, err = m.pullPages(ctx, p, c, id, m.source(ctx, p, c, id).Registers(), false)
		}
		if err == nil {
			theirs, err = m.ballots(ctx, p, m.source(ctx, p, c, id).Registers())
		}
		if err != nil {
			failed = err
			continue
		}
		fence = latestFence(fence, f)
		held = append(held, theirs)
	}
	if need -= len(held); need > 0 {
		return true, fmt.Errorf("%d more old members of partition %d must answer: %w", need, p, failed)
	}
	// A write quorum follows c by now, so any later write reaches a write quorum of the new members too.
	if unloaded, err := m.o.JoinUnloaded(ctx, p, c); err != nil || !unloaded {
		return err != nil, err
	}
	own, err := m.ballots(ctx, p, m.source(ctx, p, c, m.o.Self).Registers())
	if err != nil {
		return true, err
	}
	doubtful := map[string]bool{}
	for _, theirs := range held {
		noteDiffering(doubtful, own, theirs)
	}
	if err := m.renewAll(ctx, p, doubtful); err != nil {
		return true, err
	}
	return true, m.mark(ctx, p, c.Epoch, fence)
}
