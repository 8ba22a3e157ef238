package repair

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// maxPulls bounds the Hints that are worked on at once; more are Busy, and come again.
	maxPulls = 2
	// maxOffers bounds the records of one that are offered to the own replica at once. They are more than one
	// because they share a commit then, and few beside what clients write.
	maxOffers = 16
)

// Pull answers a Hints request. It reads the keys from the sender and stores the newer records, by the same rules as a
// comparison. It returns at once and completes call later.
func (r *Repairer) Pull(call *message.Call) {
	if r.pulls.Add(1) > maxPulls {
		r.pulls.Add(-1)
		call.Reply = message.Reply{Status: message.Busy}
		call.Completion.Done(call)
		return
	}
	call = call.Keep()
	go func() {
		from := field.Sender(&call.Request)
		answers, ok := r.pull(context.Background(), from, call.Request.Items, time.Now().Add(call.Timeout))
		r.pulls.Add(-1)
		call.Reply = message.Reply{Status: message.OK, Items: answers}
		if !ok {
			call.Reply = message.Reply{Status: message.Invalid}
		}
		call.Completion.Done(call)
	}()
}

// pulled is one key on its way here.
type pulled struct {
	p      ring.Partition
	c      ring.Configuration
	key    []byte
	status message.Status
}

// pull returns an answer for each item, or false if the items are malformed.
func (r *Repairer) pull(ctx context.Context, from ring.NodeID, items []byte, until time.Time) (answers []byte, ok bool) {
	var keys []*pulled
	var asked []byte
	for len(items) > 0 {
		it, rest, ok := message.NextItem(items)
		if !ok || len(keys) == message.MaxItems {
			return nil, false
		}
		x := &pulled{p: ring.PartitionOf(ring.Hash(it.Key), r.o.Partitions), key: it.Key}
		r.o.Hinted(x.p)
		// The peer answers only if it follows the same epoch as this node.
		x.c = r.o.Configuration(x.p)
		asked = message.AppendItem(asked, message.Item{Epoch: x.c.Epoch, Key: x.key})
		keys, items = append(keys, x), rest
	}
	if len(keys) == 0 || from == r.o.Self {
		return nil, false
	}
	reply := r.send(ctx, from, message.Request{Kind: message.ReadMany, Items: asked})
	var group errgroup.Group
	group.SetLimit(maxOffers)
	rest := reply.Items
	for _, x := range keys {
		a := message.Answer{Status: reply.Status}
		if reply.Status == message.OK {
			if a, rest, ok = message.NextAnswer(rest); !ok {
				return nil, false
			}
		}
		group.Go(func() error {
			x.status = r.pullOne(ctx, from, x, a, until)
			return nil
		})
	}
	_ = group.Wait() // failures are in the statuses
	for _, x := range keys {
		answers = message.AppendAnswer(answers, message.Answer{Status: x.status})
	}
	return answers, true
}

// pullOne stores the peer's record of one key. It reads the key separately if the batch had no room for it.
func (r *Repairer) pullOne(ctx context.Context, from ring.NodeID, x *pulled, a message.Answer, until time.Time) message.Status {
	if !time.Now().Before(until) || len(x.c.Next) > 0 {
		return message.Busy
	}
	enc, status := a.Record, a.Status
	if status == message.Busy { // too large for a batch
		reply := r.send(ctx, from, message.Request{
			Kind: message.Read, Bulk: true, Partition: x.p, Epoch: x.c.Epoch, Hash: ring.Hash(x.key), Key: x.key,
		})
		enc, status = reply.Record, reply.Status
	}
	if status == message.NotReplica { // the partition has moved away from the peer
		var ok bool
		if enc, ok = r.o.Chosen(x.key); ok {
			status = message.OK
		}
	}
	switch {
	case status != message.OK:
		return status
	case len(enc) == 0:
		return message.OK // nothing there
	case record.Check(x.key, enc) != nil:
		return message.Corrupt
	}
	if err := r.offer(ctx, x.p, x.c, x.key, enc); err != nil && !errors.Is(err, errOpen) { // a pass retries open keys
		return message.Busy
	}
	return message.OK
}
