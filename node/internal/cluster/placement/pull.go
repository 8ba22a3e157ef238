package placement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// moveCost is charged to the pacer for each partition, so that moves of nearly empty ones yield to clients too.
const moveCost = 8 << 10

// pull copies p from the old members of the joint configuration c, and marks it as pulled. It reads a read quorum, so
// at least one source holds every write that was acknowledged before the move. The first source sends all its records,
// or what has changed since a snapshot, and the others send only the leaves that differ. An interrupted copy starts
// again; after a complete one, only differences are sent.
//
// A member that stays copies nothing, because that would bypass its promises. The keys on which it differs from the
// others are rewritten instead (see agree), which brings them to a write quorum of the new members.
func (m *Mover) pull(ctx context.Context, p ring.Partition, c ring.Configuration) error {
	if m.o.Unavailable(p) {
		if done, err := m.pullRegisters(ctx, p, c); done {
			return err
		}
	}
	stays := slices.Contains(c.Members, m.o.Self)
	if !stays {
		m.pacer(p).Spend(ctx, moveCost)
	}
	// agree needs a write quorum too. Without one, the move could not be decided either.
	need := replicas.ReadWrite.Size(m.o.Quorum, len(c.Members))
	var from []ring.NodeID
	var failed error
	var fence record.Ballot
	delta, whole := m.preload(ctx, p, c)
	for _, id := range m.sources(c.Members) {
		if need == 0 {
			break
		}
		var f record.Ballot
		var err error
		switch {
		case stays:
			_, f, err = m.source(ctx, p, c, id).Sums(ctx, nil) // shows that the node follows c
		case whole:
			if len(from) == 0 {
				m.pullMargin(ctx, p, c, id, delta)
			}
			f, err = m.pullRest(ctx, p, c, id)
		default:
			f, err = m.pullPages(ctx, p, c, id, m.source(ctx, p, c, id).Pages(nil), true)
			if whole = err == nil; whole {
				m.noteLoaded(p, preloaded{epoch: c.Epoch, whole: true})
			}
		}
		if err != nil {
			failed = err
			continue
		}
		fence = latestFence(fence, f)
		from = append(from, id)
		need--
	}
	if need > 0 {
		return fmt.Errorf("%d more old members of partition %d must answer: %w", need, p, failed)
	}
	if invariant.Enabled {
		m.checkSources(p, c, from)
	}
	if err := m.agree(ctx, p, c, from); err != nil {
		return err
	}
	if err := m.mark(ctx, p, c.Epoch, fence); err != nil {
		return err
	}
	if !stays {
		m.counters.Pulled.Add(1)
	}
	return nil
}

// latestFence returns a purge fence that covers all the given ones.
func latestFence(fences ...record.Ballot) (latest record.Ballot) {
	for _, f := range fences {
		latest = record.Ballot{Epoch: max(latest.Epoch, f.Epoch), Stamp: max(latest.Stamp, f.Stamp)}
	}
	return latest
}

// fewLeaves is how many leaves may differ merely because of writes that are under way.
const fewLeaves = 16

// pullRest copies a node's records in the leaves of p that differ from this node's, and returns its purge fence.
func (m *Mover) pullRest(ctx context.Context, p ring.Partition, c ring.Configuration, id ring.NodeID) (record.Ballot, error) {
	leaves, fence, err := m.differing(ctx, p, c, []ring.NodeID{id}, fewLeaves)
	if err != nil || len(leaves) == 0 {
		return fence, err
	}
	f, err := m.pullPages(ctx, p, c, id, m.source(ctx, p, c, id).Pages(replicas.Leaves(leaves)), false)
	return latestFence(fence, f), err
}

// source returns a node's replica of p at c. Its requests are retried.
func (m *Mover) source(ctx context.Context, p ring.Partition, c ring.Configuration, id ring.NodeID) replicas.Source {
	ask := func(ctx context.Context, id ring.NodeID, q message.Request) message.Reply {
		return m.request(ctx, c, id, q)
	}
	return replicas.Source{Node: id, Partition: p, Epoch: c.Epoch, Ask: ask, Trace: flight.Of(ctx)}
}

// requestTries bounds how often a node is asked the same.
const requestTries = 6

// request is send with retries. The node may have lost the request, or may not have adopted c yet because it learns c
// at the same time as this node. Giving up at once would mean copying the same records again from another node.
func (m *Mover) request(ctx context.Context, c ring.Configuration, id ring.NodeID, q message.Request) message.Reply {
	for try, retry := 1, newBackOff(16*askPause); ; try++ {
		reply := m.send(ctx, id, q)
		behind := reply.Status == message.WrongEpoch && reply.Configuration.Epoch < c.Epoch
		lost := (reply.Status == message.TimedOut || reply.Status == message.Busy) && m.o.Peer(id).Healthy()
		if !behind && !lost || try == requestTries {
			return reply
		}
		if behind && m.configure(ctx, q.Partition, c, id) {
			continue
		}
		select {
		case <-ctx.Done():
			return reply
		case <-time.After(retry.NextBackOff()):
		}
	}
}

// configure has a node adopt c, and reports whether it follows c now. A node is busy while it stores a configuration,
// which is usually this one and takes one sync.
func (m *Mover) configure(ctx context.Context, p ring.Partition, c ring.Configuration, id ring.NodeID) bool {
	for pause := askPause / 8; ; pause *= 2 {
		if status := m.send(ctx, id, configureRequest(p, c)).Status; status != message.Busy || pause > askPause {
			return status == message.OK
		}
		time.Sleep(pause)
	}
}

// sources are the old members, this node first, then healthy ones.
func (m *Mover) sources(members []ring.NodeID) []ring.NodeID {
	rank := func(id ring.NodeID) int {
		switch {
		case id == m.o.Self:
			return 0
		case m.o.Peer(id).Healthy():
			return 1
		}
		return 2
	}
	sorted := slices.Clone(members)
	slices.SortStableFunc(sorted, func(a, b ring.NodeID) int { return rank(a) - rank(b) })
	return sorted
}

// mark durably records that p is pulled. If ctx ends first, the mark may still be written.
func (m *Mover) mark(ctx context.Context, p ring.Partition, epoch uint32, fence record.Ballot) error {
	done := make(chan error, 1)
	m.o.Local.MarkPulled(p, epoch, fence, func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// pullPages stores the pages of p that node id sends, and returns its purge fence. whole says that they are all of p.
func (m *Mover) pullPages(
	ctx context.Context, p ring.Partition, c ring.Configuration, id ring.NodeID, pages *replicas.Pager, whole bool,
) (record.Ballot, error) {
	if invariant.Enabled {
		m.checkLearner(p, c)
	}
	w := m.newWriter(message.Accept, p, c.Epoch)
	defer w.close()
	fence, err := m.copyPages(ctx, w, id, pages, whole)
	if err == nil {
		err = w.finish()
	}
	if err != nil {
		return fence, fmt.Errorf("cannot transfer partition %d from %s: %w", p, id, err)
	}
	return fence, nil
}

// copyPages is pullPages for a writer that the caller finishes.
func (m *Mover) copyPages(
	ctx context.Context, w *writer, id ring.NodeID, pages *replicas.Pager, whole bool,
) (fence record.Ballot, err error) {
	for p := w.request.Partition; ; whole = false {
		if err := w.reserve(ctx); err != nil {
			return fence, err
		}
		if m.o.Configuration(p).Epoch != w.request.Epoch {
			return fence, errMovedOn
		}
		page, err := pages.Next(ctx)
		if err != nil {
			return fence, errors.Join(err, w.flush())
		}
		if whole {
			w.useFiles(ctx, page.Bytes)
		}
		if err := w.write(page); err != nil {
			return fence, err
		}
		if id != m.o.Self {
			m.counters.Records.Add(uint64(len(page.Rows)))
			m.counters.Bytes.Add(uint64(page.Bytes))
		}
		if !pages.More() {
			m.pacer(p).Charge(page.Bytes)
			return page.Fence, nil
		}
		m.pacer(p).Spend(ctx, page.Bytes)
	}
}
