package repair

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

// purgeAtOnce bounds the records that one message is about.
const purgeAtOnce = 512

var errSealed = errors.New("tombstones not confirmed: a member is sealed or does not vote")

// purge removes the records of p that have been dead for long enough and that every member either holds in the same
// state or does not hold. A member that was not asked could bring an older state back, so all must be available. The
// local sums of p must be known.
//
// The first member purges. The others do so only if the replicas differ for longer than a write takes, because one of
// them may have been left with purged records, or if their disk is full, which the first member does not know.
func (w *purgeRound) purge(ctx context.Context, p ring.Partition, c ring.Configuration, differs bool) error {
	r := w.r
	first := c.Members[0] == r.o.Self
	enough := func() time.Duration {
		if first {
			return r.o.PurgeAge()
		}
		return 2 * r.o.PurgeAge()
	}
	st := &r.purges[p]
	defer r.backlog.publish(p, st)
	st.observe(r.o.Local.Mortals(p), r.o.Local.MortalBytes(p))
	st.running = true
	age := enough()
	if age < 0 {
		w.awaitsSnapshot.Store(true)
	}
	if age <= 0 {
		st.obstacle = NoSnapshot
		return nil
	}
	urgent := w.full || differs
	if first || urgent {
		st.takeBack()
	}
	if !st.ready(age, urgent) {
		return nil
	}
	if !first && !urgent {
		st.delegate()
		return nil
	}
	s := sweep{horizon: time.Now().Add(-age)}
	for after := []byte(nil); ; {
		began := time.Now()
		dead, err := r.o.Local.Dead(p, after, age, purgeAtOnce)
		if err != nil {
			st.postpone(age, Failing)
			return fmt.Errorf("cannot list tombstones: %w", err)
		}
		s.add(dead, began.Add(-age))
		if len(dead.Items) > 0 {
			if err := r.purgeItems(ctx, p, c, dead, &s); err != nil {
				firstTry := st.retry.IsZero()
				if st.postpone(age, Failing); firstTry && errors.Is(err, errSealed) {
					st.retry = time.Now() // members resume moments apart, and the wake may be short
					r.Wake()
				}
				return err
			}
		}
		if !dead.More {
			st.swept(s, age, w.full)
			r.backlog.publish(p, st)
			w.rest(ctx, &dead, len(c.Members), time.Since(began))
			return nil
		}
		w.rest(ctx, &dead, len(c.Members), time.Since(began))
		now := enough()
		if now <= 0 || ctx.Err() != nil { // the snapshot may have been lost
			return nil
		}
		after, age = dead.After, max(age, now) // a record that died after the snapshot's cut must never be old enough
	}
}

// purgeItems asks all members to confirm dead records, and then to purge those that all confirmed. It notes the others
// in s.
func (r *Repairer) purgeItems(ctx context.Context, p ring.Partition, c ring.Configuration, dead message.Dead, s *sweep) error {
	items := dead.Items
	q := message.Request{Kind: message.Purge, Partition: p, Epoch: c.Epoch, Items: items}
	field.SetPurgeFence(&q, dead.Fence)
	field.ConfirmOnly.Set(&q, true)
	count := 0
	for rest := items; len(rest) > 0; count++ {
		_, _, next, ok := message.NextDead(rest)
		if !ok {
			return fmt.Errorf("corrupt tombstone list")
		}
		rest = next
	}
	votes := make([]int, count)
	for _, reply := range r.askAll(ctx, c.Members, q) {
		if reply.Status == message.NotVoting {
			return errSealed
		}
		if reply.Status != message.OK || len(reply.Items) != count {
			return fmt.Errorf("tombstones not confirmed: %s", reply.Status)
		}
		for i, yes := range reply.Items {
			votes[i] += int(yes)
		}
	}
	var confirmed []byte
	n := 0
	for i, rest := 0, items; len(rest) > 0; i++ {
		key, b, next, _ := message.NextDead(rest)
		if rest = next; votes[i] >= len(c.Members) {
			confirmed = message.AppendDead(confirmed, key, b)
			n++
		} else {
			s.leave(b)
		}
	}
	r.counters.Unconfirmed.Add(uint64(count - n))
	if n == 0 {
		return nil
	}
	q.Items = confirmed
	field.ConfirmOnly.Set(&q, false)
	for i, reply := range r.askAll(ctx, c.Members, q) {
		if reply.Status != message.OK || slices.Contains(reply.Items, 0) {
			s.incomplete = true
		}
		if c.Members[i] == r.o.Self && reply.Status == message.OK {
			r.counters.Purged.Add(uint64(n))
		}
	}
	return nil
}

// askAll returns the nodes' replies in the order of ids. A node that has not answered when ctx ends counts as TimedOut.
func (r *Repairer) askAll(ctx context.Context, ids []ring.NodeID, q message.Request) []message.Reply {
	q.Timeout = r.o.Timeout
	replies := slices.Repeat([]message.Reply{{Status: message.TimedOut}}, len(ids))
	for id, reply := range replicas.AskEach(ctx, r.o.Peer, ids, q) {
		replies[slices.Index(ids, id)] = reply
	}
	return replies
}
