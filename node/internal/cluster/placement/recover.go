package placement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
)

// A recovery gives a partition an epoch of three parts: 8 bits for the recovery number, 16 for the slot of the node
// that recovered it, and 8 for the changes that follow. A later recovery therefore outranks every earlier epoch. Two
// nodes that recover a partition at once never use the same epoch within their next 256 changes.
const (
	recoveryShift = ring.RecoveryShift
	slotShift     = 8
)

// RecoveredEpoch returns the epoch with which the node of that slot recovers a partition, or false if none is left.
func RecoveredEpoch(epoch uint32, slot uint16) (next uint32, ok bool) {
	number := ring.Recoveries(epoch) + 1
	return number<<recoveryShift | uint32(slot)<<slotShift, number < 1<<(32-recoveryShift)
}

// Loss is a partition that cannot make a quorum any more, whoever comes back of those that may.
type Loss struct {
	// Survivors hold it and are alive, those that were members before a move first. Gone will not come back; Awaited are
	// neither: not alive, and not away for long enough.
	Survivors, Gone, Awaited []ring.NodeID
	// Acknowledged says that writes that were acknowledged may be at nobody but those that are gone.
	Acknowledged bool
}

// Lost reports whether a partition has permanently lost its quorum. gone identifies the nodes that will never return.
func Lost(c ring.Configuration, q ring.Quorum, gone, alive func(ring.NodeID) bool) (l Loss, lost bool) {
	if replicas.ReadWrite.MetJointly(q, c, func(id ring.NodeID) bool { return alive(id) || !gone(id) }) {
		return Loss{}, false
	}
	for _, id := range replicas.Nodes(c) {
		switch {
		case alive(id):
			l.Survivors = append(l.Survivors, id)
		case gone(id):
			l.Gone = append(l.Gone, id)
		default:
			l.Awaited = append(l.Awaited, id)
		}
	}
	// A write quorum of the old members holds every acknowledged write, unless the move has ended unannounced.
	l.Acknowledged = !replicas.Cover.Met(q, c.Members, alive) || len(c.Next) > 0
	return l, true
}

// ErrNotRecovered says that a partition is as it was.
var ErrNotRecovered = errors.New("placement: not recovered")

// Recover gives p, which has lost its quorum at configuration c, a new configuration without any quorum's consent. Its
// members are next, and those that are survivors get all that any survivor holds. The caller guarantees that none of
// the missing members returns meanwhile; see "Recovery" in DESIGN.md.
//
// It returns the configuration once this node has stored and announced it. Errors wrap ErrNotRecovered, except those of
// ctx, after which the outcome is unknown.
func (m *Mover) Recover(ctx context.Context, p ring.Partition, c ring.Configuration, slot uint16, survivors, next []ring.NodeID) (ring.Configuration, error) {
	epoch, ok := RecoveredEpoch(c.Epoch, slot)
	if !ok || len(next) == 0 {
		return c, fmt.Errorf("%w: partition %d has no generation left or no node to hold it", ErrNotRecovered, p)
	}
	if mustGather(m.o.Quorum, survivors, next) {
		for _, id := range next {
			if err := m.haveGathered(ctx, p, c, id, survivors); err != nil {
				return c, fmt.Errorf("%w: partition %d: %w", ErrNotRecovered, p, err)
			}
		}
	}
	if now := m.o.Configuration(p); !now.Equal(c) {
		return now, fmt.Errorf("%w: partition %d advanced to epoch %d during recovery; retry", ErrNotRecovered, p, now.Epoch)
	}
	recovered := ring.Configuration{Epoch: epoch, Members: next}
	m.o.Adopt(p, recovered)
	for m.o.Configuration(p).Epoch < epoch {
		select {
		case <-ctx.Done():
			return c, ctx.Err()
		case <-time.After(askPause):
			m.o.Adopt(p, recovered) // another one may have been on its way to the disk
		}
	}
	m.tellAll(p, recovered, survivors)
	return recovered, nil
}

// mustGather reports whether some read quorum of next could miss a survivor's records.
func mustGather(q ring.Quorum, survivors, next []ring.NodeID) bool {
	for _, id := range survivors {
		if !slices.Contains(next, id) {
			return true
		}
	}
	return len(survivors) > 0 && replicas.Read.Size(q, len(next)) < len(next)
}

// haveGathered has a node merge the records of the survivors, and waits until it has.
func (m *Mover) haveGathered(ctx context.Context, p ring.Partition, c ring.Configuration, id ring.NodeID, survivors []ring.NodeID) error {
	for _, other := range survivors {
		m.tell(p, c, other) // replicas answer only requests of their own epoch
	}
	q := message.Request{Kind: message.Gather, Partition: p, Epoch: c.Epoch, Timeout: m.o.Timeout}
	field.SetSources(&q, ring.Configuration{Epoch: c.Epoch, Members: survivors})
	peers := replicas.Route(m.o.Self, m.AnswerGather, m.o.Peer)
	for retry := newBackOff(m.o.Tick); ; {
		switch status := replicas.Ask(ctx, peers(id), q).Status; status {
		case message.OK:
			return nil
		case message.Busy:
		default:
			return fmt.Errorf("node %s cannot merge the surviving replicas: %s", id, status)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(retry.NextBackOff()):
		}
	}
}

// gathering is a gathering of a partition, under way or done.
type gathering struct {
	from ring.Configuration
	done bool
}

// AnswerGather answers a Gather: Busy until all is here. It does not block.
func (m *Mover) AnswerGather(call *message.Call) {
	p, from := call.Partition, field.Sources(&call.Request)
	from.Members = slices.Clone(from.Members)
	m.mu.Lock()
	call.Reply = message.Reply{Status: message.Busy}
	g, running := m.gathers[p], 0
	for _, other := range m.gathers {
		if !other.done { // those that are done are kept for a while, and hold up nobody
			running++
		}
	}
	switch {
	case int64(p) >= int64(m.o.Partitions) || from.Epoch == 0 || from.Epoch != call.Epoch:
		call.Reply.Status = message.Invalid
	case g != nil && g.from.Equal(from) && g.done:
		call.Reply.Status = message.OK
	case g != nil && !g.done, running >= 2*m.o.Moves, m.life == nil:
	default:
		g, ctx := &gathering{from: from}, m.life
		m.gathers[p] = g
		m.tasks.Go(func() { m.gather(ctx, p, g) })
	}
	m.mu.Unlock()
	call.Completion.Done(call)
}

// keepGathered is how long a node remembers that it has gathered: the node that recovers asks every moment.
const keepGathered = 10 * time.Second

func (m *Mover) gather(ctx context.Context, p ring.Partition, g *gathering) {
	var err error
	for _, id := range g.from.Members {
		if id != m.o.Self && err == nil {
			err = m.gatherFrom(ctx, p, g.from.Epoch, id)
		}
	}
	m.mu.Lock()
	g.done = err == nil
	if err != nil {
		delete(m.gathers, p)
	}
	m.mu.Unlock()
	if err != nil {
		m.o.Logger.Debug("merge of surviving replicas interrupted", "partition", p, "error", err)
		return
	}
	time.AfterFunc(keepGathered, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.gathers[p] == g {
			delete(m.gathers, p)
		}
	})
}

// gatherFrom merges all records of p that another member holds.
func (m *Mover) gatherFrom(ctx context.Context, p ring.Partition, epoch uint32, id ring.NodeID) error {
	source := replicas.Source{Node: id, Partition: p, Epoch: epoch, Ask: m.send}
	for pages := source.Pages(replicas.AllLeaves()); pages.More(); {
		page, err := pages.Next(ctx)
		if err != nil {
			return err
		}
		if err := m.store(message.Gather, p, epoch, page); err != nil {
			return fmt.Errorf("cannot merge partition %d from %s: %w", p, id, err)
		}
		m.counters.Records.Add(uint64(len(page.Rows)))
		m.counters.Bytes.Add(uint64(page.Bytes))
	}
	return nil
}

// tellAll tells c to its members, to others, and to everybody who is to be told.
func (m *Mover) tellAll(p ring.Partition, c ring.Configuration, others ...[]ring.NodeID) {
	told := slices.Concat(c.Members, c.Next, slices.Concat(others...), m.o.Everybody())
	slices.Sort(told)
	for _, id := range slices.Compact(told) {
		if id != m.o.Self {
			m.tell(p, c, id)
		}
	}
}

// Informed reports that every live node has told this one, since its start or the last Doubt, which configurations it knew.
func (m *Mover) Informed() bool { return m.silent() == "" }
