package repair

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/node/flight"
	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

// take takes over what another replica holds newer in leaves, through the change indexes where they reach and by a
// scan elsewhere. It is errOpen if this replica may lack some in the end.
func (r *Repairer) take(
	ctx context.Context, p ring.Partition, c ring.Configuration, id ring.NodeID, differing []int,
) error {
	unknown, open := r.takeChanges(ctx, p, c, id, differing)
	if len(unknown) == 0 || open != nil && !errors.Is(open, errOpen) {
		return open
	}
	var leaves message.LeafSet
	for _, leaf := range unknown {
		leaves.Add(leaf)
	}
	var after []byte
	for ctx.Err() == nil {
		reply := r.send(id, message.Request{Kind: message.Transfer, Partition: p, Epoch: c.Epoch, Key: after, Items: leaves[:], Trace: flight.Of(ctx)})
		rows, more, ok := message.OpenPage(reply.Items)
		if reply.Status != message.OK || !ok {
			return fmt.Errorf("cannot read records of node %s: %s", id, reply.Status)
		}
		last, undecided, err := r.offerAll(p, c, rows)
		if err != nil {
			return fmt.Errorf("cannot read records of node %s: %w", id, err)
		}
		if undecided {
			open = errOpen
		}
		if !more {
			return open
		}
		if len(last) == 0 {
			return fmt.Errorf("cannot read records of node %s: empty page", id)
		}
		after = last
	}
	return ctx.Err()
}

// offersAtOnce bounds the records that are offered together: they share commits then. One after the other, each
// waited for the disk, and a node that had missed 5,000 writes took ten minutes.
const offersAtOnce = 32

// errOpen: this node's replica has refused a state that another one holds, and could not find out what was chosen. The next pass meets it again.
var errOpen = errors.New("some records are not decided yet")

// offerAll offers the records of a page, and returns the last key. open: some are not decided yet.
func (r *Repairer) offerAll(p ring.Partition, c ring.Configuration, rows []byte) (last []byte, open bool, err error) {
	offers := r.newOffers(p, c)
	for len(rows) > 0 && !offers.failed() {
		key, enc, rest, ok := message.NextRow(rows)
		if !ok {
			err = errors.New("corrupt record")
			break
		}
		rows, last = rest, key
		offers.add(key, enc)
	}
	open, failed := offers.wait()
	return last, open, errors.Join(err, failed)
}

// offers are records of one partition that are being offered to this node's replica.
type offers struct {
	offer     func(key, enc []byte) error
	group     *errgroup.Group
	ctx       context.Context // ends with the first failure
	undecided atomic.Bool
}

func (r *Repairer) newOffers(p ring.Partition, c ring.Configuration) *offers {
	o := &offers{offer: func(key, enc []byte) error { return r.offer(p, c, key, enc) }}
	o.group, o.ctx = errgroup.WithContext(context.Background())
	o.group.SetLimit(offersAtOnce)
	return o
}

func (o *offers) failed() bool { return o.ctx.Err() != nil }

func (o *offers) add(key, enc []byte) {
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

// offer has this node's replica accept a record of another, if it is newer. It is an accept like any
// other and obeys promises: a state that few accepted must not come to a quorum beside a round that
// was promised not to meet it.
func (r *Repairer) offer(p ring.Partition, c ring.Configuration, key, enc []byte) error {
	q := message.Request{Kind: message.Read, Digest: true, Partition: p, Epoch: c.Epoch, Hash: ring.Hash(key), Key: key}
	have := r.send(r.o.Self, q)
	if have.Status == message.OK && !have.Ballot.Less(record.PeekBallot(enc)) {
		return nil
	}
	q.Kind, q.Digest, q.Record, q.Copied = message.Accept, false, enc, true
	switch reply := r.send(r.o.Self, q); reply.Status {
	case message.OK:
		r.counters.Taken.Add(1)
	case message.Nack, message.ClockReject: // who accepted it had clocks that were ahead
		if r.purgedHere(p, enc, have) {
			return nil // who still holds it will purge it, too
		}
		r.reconcile(q)
		q.Kind, q.Digest, q.Record = message.Read, true, nil
		if now := r.send(r.o.Self, q); now.Status != message.OK || now.Ballot.Less(record.PeekBallot(enc)) {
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

// reconcile deals with a record that this node's replica must not accept: promised to a later round, or to nobody that
// is left, since a restarted node takes every promise it may have given for given; or too far ahead of its clock; or perhaps purged.
func (r *Repairer) reconcile(q message.Request) {
	r.counters.Reconciled.Add(1)
	// What is chosen may come all the same: the round that was promised has met it, or will.
	var ok bool
	if q.Record, ok = r.o.Chosen(q.Key); !ok {
		return
	}
	w := answer(make(chan message.Reply, 1))
	r.o.Local.Learn(&message.Call{Request: q, Completion: w})
	if reply := <-w; reply.Status == message.Nack {
		r.o.Rewrite(q.Key) // below the purge fence: it comes at a ballot above
	}
}
