package repair

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// ErrMoves: while a partition moves, its transfer is at work there.
var ErrMoves = errors.New("the partition is moving")

// Gather copies newer records from N-W other members of p, and then returns the local replica's sums. With this node
// they include a member of every write quorum, so the local replica then holds every write that was acknowledged
// before the call. It is for snapshots: it runs alongside the passes, and is not paced.
func (r *Repairer) Gather(ctx context.Context, p ring.Partition, quorum ring.Quorum) (sums []uint64, err error) {
	c := r.o.Configuration(p)
	switch {
	case len(c.Next) > 0:
		return nil, ErrMoves
	case !slices.Contains(c.Members, r.o.Self):
		return nil, errors.New("this node is not a replica of the partition")
	}
	if sums, err = r.own(ctx, p, c); err != nil {
		return nil, err
	}
	missing := replicas.Cover.Size(quorum, len(c.Members)) - 1
	for _, id := range c.Members {
		if missing == 0 {
			break
		}
		if id == r.o.Self || !r.o.Peer(id).Healthy() {
			continue
		}
		if _, e := r.compare(ctx, p, c, sums, id); e != nil {
			err = e
			continue
		}
		missing--
	}
	if missing > 0 {
		cause := cmp.Or(errors.Join(err, ctx.Err()), errors.New("their links are down"))
		return nil, fmt.Errorf("too few other members answer: %d more are needed (%w)", missing, cause)
	}
	return r.sums(ctx, p, c, r.o.Self, nil)
}

// Level has this node's replica take over what any other member of p that answers holds newer, and tells how many leaves differed before that:
// 0 if all of them are alike, but for dead records that some have forgotten already.
func (r *Repairer) Level(ctx context.Context, p ring.Partition) (diverged int, err error) {
	c := r.o.Configuration(p)
	if len(c.Next) > 0 {
		return 0, ErrMoves
	}
	if !slices.Contains(c.Members, r.o.Self) {
		return 0, nil
	}
	own, err := r.own(ctx, p, c)
	for _, id := range c.Members {
		if err != nil {
			break
		}
		if id == r.o.Self || !r.o.Peer(id).Healthy() {
			continue
		}
		var alike bool
		if alike, err = r.level(ctx, p, c, own, id); alike || err != nil {
			continue
		}
		var n int
		n, err = r.compare(ctx, p, c, own, id)
		diverged += n
	}
	return diverged, err
}

var errBehind = errors.New("past the end of the page")

// level reports whether another replica holds the same records as the local one, whose sums are own. A dead record that
// only one of them holds is ignored if it may be purged. A replica that was down or busy during a purge keeps the
// record until its own next purge, which may follow the next snapshot.
func (r *Repairer) level(ctx context.Context, p ring.Partition, c ring.Configuration, own []uint64, id ring.NodeID) (alike bool, err error) {
	theirs, err := r.sums(ctx, p, c, id, own)
	if err != nil {
		return false, err
	}
	differing := replicas.Differing(own, theirs)
	leaves := replicas.Leaves(differing)
	for pages := r.source(id, p, c.Epoch).Pages(leaves); len(differing) > 0 && pages.More(); {
		after := pages.After()
		page, err := pages.Next(ctx)
		if err != nil {
			return false, err
		}
		others := map[string][]byte{} // the page's records that have not been found locally
		for _, row := range page.Rows {
			others[string(row.Key)] = row.Record
		}
		alone := func(enc []byte) (differs bool) { return !r.purgedHere(p, enc, message.Reply{}) }
		differs := false
		_, err = r.o.Local.Page(p, c.Epoch, after, leaves, math.MaxInt, func(_ uint64, key, enc []byte) error {
			if pages.More() && bytes.Compare(key, pages.After()) > 0 {
				return errBehind
			}
			if other, there := others[string(key)]; there {
				differs = differs || record.PeekBallot(other) != record.PeekBallot(enc)
				delete(others, string(key))
			} else {
				differs = differs || alone(enc)
			}
			return nil
		})
		if err != nil && !errors.Is(err, errBehind) {
			return false, fmt.Errorf("cannot read local records: %w", err)
		}
		for _, enc := range others {
			differs = differs || alone(enc)
		}
		if differs {
			return false, nil
		}
	}
	return true, nil
}

// Own calls yield with the local replica's encoded records in some leaves. Concurrent writes may be left out.
// yield must not keep its slices, and may block only briefly. pause may block for longer: it is called after each MiB,
// while nothing is held. Own stops at the first error of either, and returns it.
func (r *Repairer) Own(ctx context.Context, p ring.Partition, leaves []int, yield func(hash uint64, key, enc []byte) error, pause func() error) error {
	c := r.o.Configuration(p)
	set := replicas.Leaves(leaves)
	var after []byte
	for ctx.Err() == nil {
		last, err := r.o.Local.Page(p, c.Epoch, after, set, ownPage, yield)
		if err != nil {
			return fmt.Errorf("cannot read local records: %w", err)
		}
		if last == nil {
			return nil
		}
		if err := pause(); err != nil {
			return err
		}
		after = last
	}
	return ctx.Err()
}

// ownPage is how many bytes of this node's own records are read at a time: each time the store sorts what is not in its table yet.
const ownPage = 1 << 20
