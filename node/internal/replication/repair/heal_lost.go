package repair

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/storage/damage"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// barrierTries bounds how often a member is asked for a promise, each time above the one that it has reported.
	barrierTries = 4
	// maxLeftoverBytes bounds the keys that one attempt remembers for purging.
	maxLeftoverBytes = 1 << 20
)

// rebuild is one attempt to bring back the records that the local replica has lost of a partition.
type rebuild struct {
	*Repairer
	p       ring.Partition
	c       ring.Configuration
	sources []source
	// leftovers are the keys that only the local replica has, and that the members may have purged. More says that
	// there are further ones.
	leftovers [][]byte
	more      bool
}

// source is another member of the partition.
type source struct {
	id     ring.NodeID
	intact bool
}

// healLost copies into the local replica the newest state of each key that any other member holds. With force it does
// without the members that it cannot reach, and without an intact one.
func (r *Repairer) healLost(ctx context.Context, p ring.Partition, quorum ring.Quorum, force bool) error {
	local, b := r.o.Local, rebuild{Repairer: r, p: p, c: r.o.Configuration(p)}
	if !force && local.Recheck(p) == nil { // the disk has failed a read, but has everything
		return nil
	}
	others := r.others(b.c)
	if force {
		others = slices.DeleteFunc(others, func(id ring.NodeID) bool { return !r.o.Peer(id).Healthy() })
	} else if err := r.unreachable(others); err != nil {
		return err
	} else if len(others) == 0 {
		return damage.ErrNoReplica
	}
	if err := b.closeRounds(ctx, others); err != nil {
		return err
	}
	intact := b.intactMembers()
	// Every acknowledged write is on one of so many members.
	covered := intact >= replicas.Cover.Size(quorum, len(b.c.Members))
	accept := intact > 0 || force
	if accept {
		if err := local.DiscardDamage(p); err != nil {
			return err
		}
	}
	if err := b.copyNewest(ctx); err != nil {
		return err
	}
	if covered {
		if err := b.purgeLeftovers(ctx); err != nil {
			return err
		}
	}
	if !accept { // all replicas are damaged, so only its tally can show that this one is complete again
		if local.Recheck(p) != nil {
			return damage.ErrNoReplica
		}
		return nil
	}
	if !covered {
		if err := b.purgeBySnapshot(ctx); err != nil {
			return err
		}
	}
	if err := local.AcceptContents(p); err != nil {
		return err
	}
	if !covered && !force {
		r.o.Logger.Warn("several replicas of a partition were damaged at once; a write that all of them have lost "+
			"and that the others had missed would be gone", "partition", p, "intact", intact)
	}
	return local.Recheck(p)
}

// closeRounds has the members refuse every round in which the local replica may have taken part. What they hold
// afterwards is thus all that such a round has achieved, or ever will.
func (b *rebuild) closeRounds(ctx context.Context, members []ring.NodeID) error {
	barrier, err := b.o.Local.BeginRepair(b.p, b.c.Epoch)
	if err != nil {
		return err
	}
	for _, id := range members {
		q := message.Request{Kind: message.PrepareAll, Partition: b.p, Epoch: b.c.Epoch, Ballot: barrier}
		field.SetForRepair(&q)
		reply := b.send(ctx, id, q)
		for try := 1; reply.Status == message.Nack && try < barrierTries; try++ {
			q.Ballot = reply.Ballot
			reply = b.send(ctx, id, q)
		}
		if reply.Status != message.OK && reply.Status != message.Corrupt {
			return fmt.Errorf("its replica on node %s answers %s", id, reply.Status)
		}
		b.sources = append(b.sources, source{id, reply.Status == message.OK})
	}
	return nil
}

// intactMembers leaves out the incoming members, which may not have copied the partition yet.
func (b *rebuild) intactMembers() (n int) {
	for _, s := range b.sources {
		if s.intact && slices.Contains(b.c.Members, s.id) {
			n++
		}
	}
	return n
}

// read returns a cursor over a replica. An intact one compares its records with its tally as it sends them, and fails
// the last page if some are missing.
func (b *rebuild) read(s source) cursor {
	from := b.source(s.id, b.p, b.c.Epoch)
	if !s.intact {
		from.Ask = func(ctx context.Context, id ring.NodeID, q message.Request) message.Reply {
			field.SetForRepair(&q)
			return b.send(ctx, id, q)
		}
	}
	return cursor{id: s.id, pages: from.Pages(replicas.AllLeaves())}
}

// copyNewest merges the sources into the local replica.
func (b *rebuild) copyNewest(ctx context.Context) error {
	cursors := []cursor{b.read(source{id: b.o.Self})} // first, so that it wins among equal states
	for _, s := range b.sources {
		cursors = append(cursors, b.read(s))
	}
	writes, ctx := errgroup.WithContext(ctx)
	writes.SetLimit(offersAtOnce)
	fence, leftoverBytes := b.o.Local.PurgeFence(b.p), 0
	_, err := mergeCursors(ctx, cursors, func(newest *cursor) error {
		key, enc := newest.key, newest.enc
		elsewhere := slices.ContainsFunc(cursors[1:], func(c cursor) bool { return bytes.Equal(c.key, key) })
		switch {
		case newest.id != b.o.Self:
			writes.Go(func() error { return b.store(ctx, key, enc) })
		case elsewhere || fence.Less(record.PeekBallot(enc)):
		case leftoverBytes < maxLeftoverBytes:
			b.leftovers, leftoverBytes = append(b.leftovers, bytes.Clone(key)), leftoverBytes+len(key)
		default:
			b.more = true
		}
		return ctx.Err()
	})
	if failed := writes.Wait(); failed != nil {
		return failed
	}
	return err
}

// purgeLeftovers removes the records whose purge the disk has undone. It must follow the last page of every source,
// because only that proves that they lack them.
func (b *rebuild) purgeLeftovers(ctx context.Context) error {
	writes, ctx := errgroup.WithContext(ctx)
	writes.SetLimit(offersAtOnce)
	for _, key := range b.leftovers {
		writes.Go(func() error { return b.store(ctx, key, nil) })
	}
	if err := writes.Wait(); err != nil || !b.more {
		return err
	}
	return errors.New("more purged records have returned than one attempt removes")
}

// store writes a record to the local replica, or purges the key if enc is nil.
func (b *rebuild) store(ctx context.Context, key, enc []byte) error {
	reply := replicas.Ask(ctx, replicas.Handler(b.o.Local.Repair), message.Request{
		Kind: message.Accept, Partition: b.p, Epoch: b.c.Epoch, Hash: ring.Hash(key), Key: key, Record: enc,
		Timeout: replicas.Patience(b.o.Timeout, true),
	})
	if reply.Status != message.OK {
		return fmt.Errorf("this node cannot store its records: %s", reply.Status)
	}
	b.counters.Taken.Add(1)
	return nil
}
