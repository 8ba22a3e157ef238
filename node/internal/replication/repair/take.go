package repair

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// take copies the newer records of another replica in the differing leaves. It uses the change indexes where they reach
// back far enough, and a scan elsewhere. It returns errOpen if this replica may still lack some.
func (r *Repairer) take(
	ctx context.Context, p ring.Partition, c ring.Configuration, id ring.NodeID, differing []int,
) error {
	unknown, open := r.takeChanges(ctx, p, c, id, differing)
	if len(unknown) == 0 || open != nil && !errors.Is(open, errOpen) {
		return open
	}
	source := r.source(id, p, c.Epoch)
	source.Trace = flight.Of(ctx)
	own := cursor{pages: r.source(r.o.Self, p, c.Epoch).Pages(replicas.Leaves(unknown))}
	for pages := source.Pages(replicas.Leaves(unknown)); pages.More(); {
		page, err := pages.Next(ctx)
		if err != nil {
			return err
		}
		offers := r.newOffers(ctx, p, c)
		for _, row := range page.Rows {
			if !own.covers(ctx, row) {
				offers.add(row.Key, row.Record)
			}
		}
		if undecided, err := offers.wait(); err != nil {
			return fmt.Errorf("cannot store records of node %s: %w", id, err)
		} else if undecided {
			open = errOpen
		}
	}
	return open
}

// covers reports whether the cursor's replica holds the row's state or a newer one, which spares a lookup for each
// record of a leaf in which few differ. Rows must come in key order. After a failure, such as a damaged record, it
// covers nothing.
func (c *cursor) covers(ctx context.Context, row replicas.Row) bool {
	for c.pages != nil && bytes.Compare(c.key, row.Key) < 0 {
		if c.advance(ctx) != nil || c.key == nil {
			*c = cursor{}
		}
	}
	return bytes.Equal(c.key, row.Key) && !record.PeekBallot(c.enc).Less(record.PeekBallot(row.Record))
}

// offersAtOnce bounds the records that are offered together: they share commits then. One after the other, each
// waited for the disk, and a node that had missed 5,000 writes took ten minutes.
const offersAtOnce = 32

// errOpen: this node's replica has refused a state that another one holds, and could not find out what was chosen. The next pass meets it again.
var errOpen = errors.New("some records are not decided yet")

// offers are records of one partition that are being offered to this node's replica.
type offers struct {
	offer     func(key, enc []byte) error
	group     *errgroup.Group
	ctx       context.Context // ends with the first failure
	undecided atomic.Bool
}

func (r *Repairer) newOffers(ctx context.Context, p ring.Partition, c ring.Configuration) *offers {
	o := &offers{offer: func(key, enc []byte) error { return r.offer(ctx, p, c, key, enc) }}
	o.group, o.ctx = errgroup.WithContext(context.Background())
	o.group.SetLimit(offersAtOnce)
	return o
}

func (o *offers) failed() bool { return o.ctx.Err() != nil }

// add offers a record, unless an earlier offer has failed.
func (o *offers) add(key, enc []byte) {
	if o.failed() {
		return
	}
	o.group.Go(func() error {
		if err := o.offer(key, enc); !errors.Is(err, errOpen) {
			return err
		}
		o.undecided.Store(true)
		return nil
	})
}

// wait returns when all offers have ended. open: some are not decided yet.
func (o *offers) wait() (open bool, err error) {
	err = o.group.Wait()
	return o.undecided.Load(), err
}

// offer has the local replica accept another replica's record if it is newer. It is an ordinary accept and obeys
// promises: a state that only a minority accepted must not reach a quorum while a round that was prepared without
// seeing it can still succeed.
func (r *Repairer) offer(ctx context.Context, p ring.Partition, c ring.Configuration, key, enc []byte) error {
	q := message.Request{Kind: message.Read, Partition: p, Epoch: c.Epoch, Hash: ring.Hash(key), Key: key}
	read := q
	field.BallotOnly.Set(&read, true)
	have := r.send(ctx, r.o.Self, read)
	if have.Status == message.OK && !have.Ballot.Less(record.PeekBallot(enc)) {
		return nil
	}
	if have.Status == message.TimedOut { // purgedHere would take the key for absent
		return fmt.Errorf("local replica: %s", have.Status)
	}
	q.Kind, q.Record, q.Copied = message.Accept, enc, true
	switch reply := r.send(ctx, r.o.Self, q); reply.Status {
	case message.OK:
		r.counters.Taken.Add(1)
	case message.Nack, message.ClockReject: // the replicas that accepted it had fast clocks
		if r.purgedHere(p, enc, have) {
			return nil // the replica that still holds it will purge it too
		}
		r.reconcile(ctx, q)
		if now := r.send(ctx, r.o.Self, read); now.Status != message.OK || now.Ballot.Less(record.PeekBallot(enc)) {
			return errOpen
		}
	case message.NotVoting:
		if r.purgedHere(p, q.Record, have) {
			return nil
		}
		return fmt.Errorf("local replica: %s", reply.Status)
	default:
		return fmt.Errorf("local replica: %s", reply.Status)
	}
	return nil
}

// purgedHere reports whether a record of another replica is dead, and this one has forgotten it.
func (r *Repairer) purgedHere(p ring.Partition, enc []byte, have message.Reply) bool {
	dead, _ := record.Dead(enc, uint32(time.Now().Unix()))
	return dead && have.Ballot.IsZero() && !r.o.Local.PurgeFence(p).Less(record.PeekBallot(enc))
}

// reconcile handles a record that the local replica must not accept. The key may be promised to a later round, which
// need not exist, because a restarted node assumes every promise that it may have made. Or the record is too far ahead
// of the clock, or may have been purged.
func (r *Repairer) reconcile(ctx context.Context, q message.Request) {
	r.counters.Reconciled.Add(1)
	// A chosen state is safe to store despite a promise, because the promised round has seen it or will see it.
	var ok bool
	if q.Record, ok = r.o.Chosen(q.Key); !ok {
		return
	}
	q.Timeout = replicas.Patience(r.o.Timeout, true)
	if replicas.Ask(ctx, replicas.Handler(r.o.Local.Learn), q).Status == message.Nack {
		r.o.Rewrite(q.Key) // the state is below the purge fence, so it needs a higher ballot
	}
}
