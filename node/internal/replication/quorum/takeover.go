package quorum

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/replication/receipt"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// A coordinator gets this much more time for each operation and byte of the segment before it is taken over.
	timePerOperation = 50 * time.Microsecond
	timePerByte      = 20 * time.Nanosecond
	// busyFactor is how many times as long a coordinator gets while it decides other mutations.
	busyFactor = 4
	// hedgeBytes is how much of a value costs as much of the budget as a hedged read.
	hedgeBytes = 4 << 10
	// never is a wait that outlasts every deadline.
	never = time.Duration(math.MaxInt64)
)

// isClientWrite reports whether op is a memcache mutation. Kai's own operations have retries of their own, and a
// restore must not be mistaken for a newer write.
func isClientWrite(op *record.Op) bool { return op.Mutates() && isClients(op) }

func isClients(op *record.Op) bool { return op.Kind <= record.GetAndTouch && !record.Internal(op.Key) }

// newTicket returns a ticket of the present. The later its time, the less history a coordinator has to account for,
// so it follows the coordinators' clocks if those are ahead.
func (c *Coordinator) newTicket() receipt.Ticket {
	now := record.NewStamp(max(record.Ticks(c.opts.Wall()), 1), 0) - 1
	return receipt.Ticket{ID: rand.Uint64() | 1, After: max(now, record.Stamp(c.heardStamp.Load()))}
}

// hear notes a version that another coordinator has reported, or 0. It skips small steps, which would have all
// processors write to one place.
func (c *Coordinator) hear(version record.Version) {
	const step = uint64(time.Millisecond / record.Unit)
	if version != 0 && version.Ticks()/step != record.Stamp(c.heardStamp.Load()).Ticks()/step {
		c.heardStamp.Store(uint64(version))
	}
}

// hedge sends the mutation to a further coordinator if the last one has had it for too long, and the budget allows.
// It returns the time until it should be called again.
func (f *forward) hedge(now, patience time.Duration) time.Duration {
	f.mu.Lock()
	if f.finished || f.local || f.open == 0 || !f.repeatable() || f.tried == f.g.all() && !f.moved {
		f.mu.Unlock()
		return never
	}
	// A takeover needs more round trips than a first attempt, so it gets more time.
	last, allowed := f.legs[len(f.legs)-1], patience<<(2*min(f.open-1, 4))
	f.mu.Unlock()
	// A coordinator that keeps deciding other mutations is probably just busy, as all are when a bulk load begins.
	progress := min(last.to.pace.Decided(), last.sent+(busyFactor-1)*allowed)
	waited := now - last.sent
	// Mutations that wait for the same progress are due a nanosecond apart for each millisecond between them. Timers
	// that coincide fire in a random order, and a simulation could not be replayed.
	switch due := max(last.sent, progress) + allowed - max(progress-last.sent, 0)>>20; {
	case now < due:
		return due - now
	case f.s.c.mayHedge(last.to, now, 1+(len(f.m.op.Value)+f.s.grant)/hedgeBytes):
		f.advance(now, false)
		return max(4*allowed, waited/2)
	}
	return waited / 2
}

// mayHedge reports whether a request that waits for slow may be sent to another node too. That is free if slow is
// known to be worse than the others: it gets no new requests then, so only those in flight are repeated.
func (c *Coordinator) mayHedge(slow *member, now time.Duration, cost int) bool {
	if !slow.replica.Healthy() || slow.pace.Overdue(now) ||
		c.budget.Spend(now, c.counters.Gets.Load()+c.counters.Mutations.Load(), cost) {
		return true
	}
	c.counters.HedgesDenied.Add(1)
	return false
}

// trace finds out from the replicas' notes which mutations of the batch l.state contains, where its lineage cannot
// tell: they may have come through another coordinator, or lie too far back.
func (c *Coordinator) trace(l *lane, g *Group, batch []*mutation) {
	var open []*mutation
	var tickets []receipt.Ticket
	for _, m := range batch {
		if m.traced = nil; c.needsNotes(l, m) {
			open, tickets = append(open, m), append(tickets, m.searchTicket())
			m.traced = &traced{folded: record.MaybeFolded}
		}
	}
	if len(open) == 0 {
		return
	}
	history := receipt.History{}
	c.gatherNotes(l, g, receipt.Query(tickets), c.roundTimeout(g, batch), func(answer []byte) bool {
		history.Add(answer)
		open = slices.DeleteFunc(open, func(m *mutation) bool {
			*m.traced = m.search(history, &l.state, c.ownSlot())
			return m.traced.folded != record.MaybeFolded
		})
		return len(open) == 0
	})
}

// traced is what the notes say about a mutation.
type traced struct {
	attempt
	folded record.Folded
}

// needsNotes reports whether the lineage of l.state leaves open if it contains m.
func (c *Coordinator) needsNotes(l *lane, m *mutation) bool {
	if m.ticket.ID == 0 && len(m.attempts) == 0 {
		return false
	}
	_, folded := m.lookup(&l.state)
	if m.ticket.ID == 0 {
		return folded == record.MaybeFolded
	}
	return folded != record.IsFolded && !m.ticket.OnlyBy(&l.state, c.ownSlot())
}

// searchTicket is m's ticket, or else one that reaches back to its first attempt.
func (m *mutation) searchTicket() receipt.Ticket {
	if m.ticket.ID == 0 {
		return receipt.Ticket{After: m.attempts[0].id - 1}
	}
	return m.ticket
}

// search follows the history of state until it meets m. For the versions of this node, which has slot, m's attempts
// count instead of the receipts: they leave out a proposal that a flush has made void.
func (m *mutation) search(history receipt.History, state *record.Record, slot uint16) traced {
	for step := range history.Walk(state, m.searchTicket().After) {
		if i := slices.IndexFunc(m.attempts, func(a attempt) bool { return a.id == step.Version }); i >= 0 {
			return traced{m.attempts[i], record.IsFolded}
		}
		if step.Missing() {
			return traced{folded: record.MaybeFolded}
		}
		if res, era, ok := step.Receipt(m.ticket.ID, state.Value); ok && step.Version.Slot() != slot {
			return traced{attempt{step.Version, era, res}, record.IsFolded}
		}
	}
	return traced{folded: record.NotFolded}
}

// gatherNotes passes the members' answers to a query to enough, until that returns true. The local replica usually
// suffices. Once a quorum has answered, the others get little time, because the key's lane waits meanwhile.
func (c *Coordinator) gatherNotes(
	l *lane, g *Group, query []byte, timeout time.Duration, enough func(answer []byte) bool,
) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	q := message.Request{
		Kind: message.Receipts, Partition: l.p, Hash: l.hash, Key: l.key, Items: query, Timeout: timeout,
	}
	type answer struct {
		from  mask // 0 after a failure
		notes []byte
	}
	var calls replicas.Calls[answer]
	var answered mask
	if g.self >= 0 {
		if answered = 1 << g.self; enough(replicas.Ask(ctx, g.members[g.self].replica, q).Items) {
			return
		}
	}
	began := clock.Now()
	for i, m := range g.members {
		if i == g.self {
			continue
		}
		calls.Send(m.replica, q, func(reply *message.Reply) answer {
			if reply.Status != message.OK {
				return answer{}
			}
			return answer{1 << i, slices.Clone(reply.Items)}
		})
	}
	for a := range calls.Results(ctx) {
		if enough(a.notes) {
			return
		}
		if answered |= a.from; g.writes(answered) {
			defer time.AfterFunc(max(patience*(clock.Now()-began), c.opts.Pace.Tolerance()), cancel).Stop()
		}
	}
}

// writeNote returns the note for a proposal of version id, or nil if it needs none. It is valid until l's next.
func (c *Coordinator) writeNote(l *lane, g *Group, batch []*mutation, f fold, id record.Version) []byte {
	if !f.wrote || len(g.members) == 1 || record.Internal(l.key) {
		return nil
	}
	l.note = receipt.BeginNote(l.note[:0], id, &l.state, l.attemptEra())
	for i, m := range batch {
		if f.did[i] && m.ticket.ID != 0 {
			l.note = receipt.AppendReceipt(l.note, m.ticket.ID, &f.res[i])
		}
	}
	return l.note
}
