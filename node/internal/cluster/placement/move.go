package placement

import (
	"context"
	"fmt"
	"slices"
	"time"

	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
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
	return m.advance(ctx, p, ring.Configuration{Epoch: c.Epoch + 1, Members: c.Members, Next: next})
}

// Undo takes the move of p back: the old members become the members again. That is safe at any time,
// since all that was chosen meanwhile a quorum of the old members has, too. Rivals may have finished
// the move instead.
func (m *Mover) Undo(ctx context.Context, p ring.Partition) error {
	return m.undo(ctx, p, m.o.Configuration(p))
}

// undo is Undo for the move of configuration c.
func (m *Mover) undo(ctx context.Context, p ring.Partition, c ring.Configuration) error {
	if len(c.Next) == 0 {
		return nil
	}
	err := m.advance(ctx, p, ring.Configuration{Epoch: c.Epoch + 1, Members: c.Members})
	if err == nil {
		m.counters.Undone.Add(1)
	}
	return err
}

// finish ends the move of p once all its new members have pulled it.
func (m *Mover) finish(ctx context.Context, p ring.Partition, c ring.Configuration) error {
	for _, id := range c.Next {
		if !needsPull(c, id, m.o.Quorum) {
			continue
		}
		for retry := newBackOff(m.o.Tick); ; {
			asked := time.Now()
			status := m.ask(ctx, p, c, id)
			if status == message.OK {
				break
			}
			// WrongEpoch: the node was behind, and has just been sent the configuration.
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
	if invariant.Enabled {
		m.checkLacking(p, c)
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

// needsPull reports whether id, one of the new members, must pull before the joint configuration c may end. At most N-W
// members may lack an acknowledged write. A member that stays need not pull if that bound still holds among the new
// members. It does not when three replicas of 4:1:4 become four, or when the partition shrinks: only two of three may
// hold a write, and after a recovery only one of two.
func needsPull(c ring.Configuration, id ring.NodeID, q ring.Quorum) bool {
	before, after := len(c.Members), len(c.Next)
	return !slices.Contains(c.Members, id) || after < before ||
		replicas.Cover.Size(q, before) > replicas.Cover.Size(q, after)
}

// ask asks a new member whether it has pulled, and sends it the configuration if it is behind.
func (m *Mover) ask(ctx context.Context, p ring.Partition, c ring.Configuration, id ring.NodeID) message.Status {
	q := message.Request{Kind: message.Pulled, Partition: p, Epoch: c.Epoch}
	field.AwaitPull.Set(&q, true)
	reply := m.send(ctx, id, q)
	if reply.Status == message.WrongEpoch {
		if reply.Configuration.Epoch > c.Epoch {
			m.o.Adopt(p, reply.Configuration)
		} else if m.configure(ctx, p, c, id) {
			return m.send(ctx, id, q).Status
		}
	}
	return reply.Status
}

// advance proposes c as the successor of the configuration before it, and announces what was decided.
func (m *Mover) advance(ctx context.Context, p ring.Partition, c ring.Configuration) error {
	chosen, err := m.decide(ctx, p, c)
	announcing := context.WithoutCancel(ctx) // a node that stops still passes on what has been decided
	if err == nil && len(chosen.Next) > 0 && (m.inVain(chosen) || !m.decidable(chosen) || !m.there(announcing, p, chosen)) {
		// The decision may be an old one whose outcome was never announced, or may have been slow, and its new members
		// may be gone. A node that adopted it could decide nothing more, not even to undo it. Until one does, the old
		// members can.
		chosen, err = m.decide(ctx, p, ring.Configuration{Epoch: chosen.Epoch + 1, Members: chosen.Members})
	}
	if err != nil {
		return err
	}
	if invariant.Enabled {
		m.checkDecided(p, chosen)
	}
	if err := m.passOn(announcing, p, chosen); err != nil {
		return err
	}
	m.o.Logger.DebugContext(ctx, "partition moves", "partition", p, "epoch", chosen.Epoch, "members", chosen.Members, "next", chosen.Next)
	m.o.Adopt(p, chosen)
	m.tellAll(p, chosen, c.Members)
	return nil
}

// passOn has a write quorum of c's members adopt it, if this node is not one of them. This node may leave as soon as it
// holds nothing, and members that still followed the joint configuration could decide nothing without it.
func (m *Mover) passOn(ctx context.Context, p ring.Partition, c ring.Configuration) error {
	if len(c.Next) > 0 || slices.Contains(c.Members, m.o.Self) {
		return nil
	}
	need, q := replicas.Write.Size(m.o.Quorum, len(c.Members)), configureRequest(p, c)
	q.Timeout = m.o.Timeout
	for _, reply := range replicas.AskEach(ctx, m.o.Peer, c.Members, q) {
		if reply.Status == message.OK {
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
	value, err := m.o.Decide(ctx, DecisionKey(p, c.Epoch, m.o.Partitions), AppendConfiguration(nil, c))
	if err != nil {
		return c, fmt.Errorf("configuration %d of partition %d is not decided: %w", c.Epoch, p, err)
	}
	return DecodeConfiguration(value)
}

func configureRequest(p ring.Partition, c ring.Configuration) message.Request {
	return message.Request{Kind: message.Configure, Partition: p, Epoch: c.Epoch, Configuration: c}
}

// tell sends c to a node without waiting. A node that misses it learns it with the next request of a newer epoch.
func (m *Mover) tell(p ring.Partition, c ring.Configuration, id ring.NodeID) {
	q := configureRequest(p, c)
	q.Timeout = m.o.Timeout
	replicas.Tell(m.o.Peer(id), q)
}

// send asks a node and returns a copy of its reply.
func (m *Mover) send(ctx context.Context, id ring.NodeID, q message.Request) message.Reply {
	q.Timeout = replicas.Patience(m.o.Timeout, id == m.o.Self)
	return replicas.Ask(ctx, m.o.Peer(id), q)
}
