package placement

import (
	"context"
	"fmt"
	"slices"
	"time"

	"kai/node/message"
	"kai/node/ring"
)

// Move begins to move p to the nodes of next: it makes the configuration joint. If somebody else decided
// otherwise, it adopts that. Somebody's Run ends the move.
func (m *Mover) Move(ctx context.Context, p ring.Partition, next []ring.NodeID) error {
	return m.move(ctx, p, m.o.Configuration(p), next)
}

// move is Move for who knows that next is meant for the successor of c.
func (m *Mover) move(ctx context.Context, p ring.Partition, c ring.Configuration, next []ring.NodeID) error {
	if len(c.Next) > 0 {
		return m.finish(ctx, p, c)
	}
	joint := ring.Configuration{Epoch: c.Epoch + 1, Members: c.Members, Next: next}
	if !m.has(RuleJoint) {
		joint.Members, joint.Next = next, nil
	}
	return m.advance(ctx, p, joint)
}

// Undo takes the move of p back: the old members become the members again. That is safe at any time,
// since all that was chosen meanwhile a quorum of the old members has, too. Rivals may have finished
// the move instead.
func (m *Mover) Undo(ctx context.Context, p ring.Partition) error {
	c := m.o.Configuration(p)
	if len(c.Next) == 0 {
		return nil
	}
	err := m.advance(ctx, p, ring.Configuration{Epoch: c.Epoch + 1, Members: c.Members})
	if err == nil {
		m.counters.Undone.Add(1)
	}
	return err
}

// finish ends the move of p, once all its new members have pulled it.
func (m *Mover) finish(ctx context.Context, p ring.Partition, c ring.Configuration) error {
	for _, id := range c.Next {
		if !m.has(RulePulled) || !m.needsPull(c, id) {
			continue
		}
		for retry := newBackOff(m.o.Tick); ; {
			asked := time.Now()
			status := m.ask(p, c, id)
			if status == message.OK {
				break
			}
			// Behind: it was told the configuration just now.
			if status != message.Busy && status != message.WrongEpoch || m.o.Configuration(p).Epoch != c.Epoch {
				return fmt.Errorf("node %s has not pulled partition %d: %s", id, p, status)
			}
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(retry.NextBackOff() - time.Since(asked)):
			}
		}
	}
	err := m.advance(ctx, p, ring.Configuration{Epoch: c.Epoch + 1, Members: c.Next})
	if err == nil {
		m.counters.Ended.Add(1)
		m.mu.Lock()
		m.ended[p] = c.Epoch
		m.mu.Unlock()
	}
	return err
}

// needsPull reports whether id, one of the new members, must pull before the joint configuration c may end. At any time at most n-W members
// lack a write that counted. One that was a member already may stay without what it lacks if that is still so with the new members. It is not when
// three replicas of 4:1:4 become four, or when there are fewer: of three two may have a write, and after a recovery even of two one.
func (m *Mover) needsPull(c ring.Configuration, id ring.NodeID) bool {
	return needsPull(c, id, m.o.Quorum) && (m.has(RuleStayers) || !slices.Contains(c.Members, id))
}

func needsPull(c ring.Configuration, id ring.NodeID, q ring.Quorum) bool {
	before, after := q.For(len(c.Members)), q.For(len(c.Next))
	return !slices.Contains(c.Members, id) || after.N < before.N || before.N-before.W > after.N-after.W
}

// ask asks a new member whether it has pulled; one that is behind is told the configuration. Digest makes the member
// hold its answer until it has pulled, for a short time. Release 2f1a035 ignores that, and is polled.
func (m *Mover) ask(p ring.Partition, c ring.Configuration, id ring.NodeID) message.Status {
	q := message.Request{Kind: message.Pulled, Digest: true, Partition: p, Epoch: c.Epoch}
	reply := m.send(id, q)
	if reply.Status == message.WrongEpoch {
		if reply.Configuration.Epoch > c.Epoch {
			m.o.Adopt(p, reply.Configuration)
		} else if m.configure(p, c, id) {
			return m.send(id, q).Status
		}
	}
	return reply.Status
}

// advance has c decided as the successor of the configuration before it, and tells everybody concerned
// what was decided.
func (m *Mover) advance(ctx context.Context, p ring.Partition, c ring.Configuration) error {
	chosen, err := m.decide(ctx, p, c)
	if err == nil && len(chosen.Next) > 0 && (m.inVain(chosen) || !m.decidable(chosen) || !m.there(p, chosen)) {
		// It may be an attempt of long ago, of whose outcome nobody heard, or this decision took long: those that it brings may be gone since. Who followed it could
		// decide nothing more, not even to take it back. As long as nobody does, the old members can.
		chosen, err = m.decide(ctx, p, ring.Configuration{Epoch: chosen.Epoch + 1, Members: chosen.Members})
	}
	if err != nil {
		return err
	}
	if err := m.passOn(p, chosen); err != nil {
		return err
	}
	m.o.Logger.DebugContext(ctx, "partition moves", "partition", p, "epoch", chosen.Epoch, "members", chosen.Members, "next", chosen.Next)
	m.o.Adopt(p, chosen)
	m.tellAll(p, chosen, c.Members)
	return nil
}

// passOn has the members of c follow it, if this node is none: it may leave as soon as it holds nothing, and those who had not heard could decide nothing without it.
func (m *Mover) passOn(p ring.Partition, c ring.Configuration) error {
	if len(c.Next) > 0 || slices.Contains(c.Members, m.o.Self) {
		return nil
	}
	need := m.o.Quorum.For(len(c.Members)).W
	w := &answer{done: make(chan message.Reply, len(c.Members))}
	for _, id := range c.Members {
		m.post(id, message.Request{Kind: message.Configure, Partition: p, Epoch: c.Epoch, Configuration: c}, w)
	}
	for range c.Members {
		if reply := <-w.done; reply.Status == message.OK {
			need--
		}
		if need == 0 {
			return nil
		}
	}
	return fmt.Errorf("%d more members of partition %d must adopt configuration %d", need, p, c.Epoch)
}

// decide has the members of p decide on c, and returns what they have decided for its epoch.
func (m *Mover) decide(ctx context.Context, p ring.Partition, c ring.Configuration) (chosen ring.Configuration, err error) {
	if !m.has(RuleDecide) {
		return c, nil
	}
	value, err := m.o.Decide(ctx, DecisionKey(p, c.Epoch, m.o.Partitions), AppendConfiguration(nil, c))
	if err != nil {
		return c, fmt.Errorf("configuration %d of partition %d is not decided: %w", c.Epoch, p, err)
	}
	return DecodeConfiguration(value)
}

// tell has a node adopt c; who misses it learns it from whoever asks him by a newer epoch.
func (m *Mover) tell(p ring.Partition, c ring.Configuration, id ring.NodeID) {
	m.post(id, message.Request{Kind: message.Configure, Partition: p, Epoch: c.Epoch, Configuration: c}, nobody{})
}

// post sends a request without waiting for the reply.
func (m *Mover) post(id ring.NodeID, q message.Request, done message.Completion) {
	q.Timeout = m.o.Timeout
	r := m.o.Peer(id)
	r.Send(&message.Call{Request: q, Completion: done})
	r.Flush()
}

// send asks a node and waits; the reply's slices are copies.
func (m *Mover) send(id ring.NodeID, q message.Request) message.Reply {
	w := &answer{done: make(chan message.Reply, 1)}
	m.post(id, q, w)
	return <-w.done
}

type answer struct{ done chan message.Reply }

// Done implements message.Completion.
func (a *answer) Done(call *message.Call) {
	reply := call.Reply
	reply.Record, reply.Items = slices.Clone(reply.Record), slices.Clone(reply.Items)
	a.done <- reply
}

type nobody struct{}

// Done implements message.Completion.
func (nobody) Done(*message.Call) {}
