// Package repair brings replicas together without being asked: each member of a partition compares
// what it holds with the others, and takes over what it lacks (anti-entropy; Dynamo, section 4.7). See
// DESIGN.md.
package repair

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/storage/damage"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Replica takes messages for one node: the local replica, or the link to a peer.
type Replica interface {
	Send(call *message.Call)
	Flush()
	Healthy() bool
}

// Options of New. Every function is required.
type Options struct {
	Self       ring.NodeID
	Partitions int
	// Configuration is what this node knows of a partition.
	Configuration func(ring.Partition) ring.Configuration
	// Peer is the way to a node, this one included.
	Peer func(ring.NodeID) Replica
	// Chosen returns the state of a key if a write quorum holds it; if not, it first has
	// it written anew.
	Chosen func(key []byte) (enc []byte, ok bool)
	// Rewrite has the state of key written anew, at a ballot of today. It blocks like Chosen.
	Rewrite func(key []byte)
	Local   Local
	// Drop forgets some records of a partition that this node is no member of, and reports whether there
	// may be more. It waits for the disk.
	Drop func(p ring.Partition) (more bool, err error)
	// PurgeAge tells how long records must have been dead before they are purged; 0 or less: they are not.
	PurgeAge func() time.Duration
	// Snapshot calls fn with the keys of p in the newest snapshot. That has every record which was written
	// before the returned time, unless it was purged. The time is zero if there is no such snapshot.
	Snapshot func(ctx context.Context, p ring.Partition, fn func(key []byte)) (time.Time, error)
	// Full tells whether the disk of a node is full: then purges do not wait until they are worth it.
	Full func() bool
	// Hinted hears that a peer reports a write in p that the local replica has missed. It must not block.
	Hinted func(p ring.Partition)
	// Hints are those that HandOff hands off.
	Hints *Hints
	// Timeout of one message.
	Timeout time.Duration
	// Pause is the time between two passes over all partitions; a third of it after one that found
	// differences, and at most a second once a member that was away is back.
	Pause time.Duration
	// Rest is how long a pass rests after what it has done, in multiples of the time that took, but for 10 s at
	// most: 9 makes it use a tenth of the time.
	Rest   int
	Logger *slog.Logger
}

// Local is this node's own replica. *replica.Replica implements it, and documents each method in full.
type Local interface {
	// Learn stores a chosen state, whatever was promised, unless there is a newer one, or it may have been
	// purged. It may wait for the disk.
	Learn(call *message.Call)
	// Mortals changes when a record of p is written that is dead, or expires. Once the sums of p are known it is 0 only if p holds none.
	Mortals(p ring.Partition) uint32
	MortalBytes(p ring.Partition) int64
	Born() (keys, bytes int64)
	// Dead lists records behind the key after that have been dead for age. It reads the disk.
	Dead(p ring.Partition, after []byte, age time.Duration, limit int) (message.Dead, error)
	PurgeFence(p ring.Partition) record.Ballot
	// Page calls fn with records of p behind a key that lie in leaves, until there are limit bytes: then it returns the last key. It reads the disk; fn must not block.
	Page(p ring.Partition, epoch uint32, after []byte, leaves *message.LeafSet, limit int, fn func(hash uint64, key, enc []byte) error) (last []byte, err error)
	EarlierSums(p ring.Partition, leaf int) []uint64

	// These bring back a damaged partition.
	Damage(ring.Partition) damage.Kind
	DamageFound() <-chan struct{}
	BeginRepair(p ring.Partition, epoch uint32) (record.Ballot, error)
	DiscardDamage(ring.Partition) error
	Repair(*message.Call)
	AcceptContents(ring.Partition) error
	Recheck(ring.Partition) error
}

// Repairer is one node's part. Its methods are safe for concurrent use.
type Repairer struct {
	// unreadable maps a partition to the member whose records a Merger last failed to read. A retry avoids it.
	unreadable sync.Map

	o        Options
	counters Counters
	purges   []purgeState         // by partition; the purge round's own
	looked   chan struct{}        // capacity 1; a pass has added to looks
	wake     chan struct{}        // capacity 1
	pulls    atomic.Int32         // Hints that are worked on
	away     map[ring.NodeID]bool // members that the pass could not ask; the pass' own
	missed   int64                // as Counters.Missed, of the pass that goes on
	learnt   bool                 // see learn
	refused  int                  // hints that peers did not take, in all; HandOff's own

	healing healing
	backlog backlog
	looks   looks
}

// Counters count what was done since start; Diverged is a gauge.
type Counters struct {
	// Compared counts comparisons with another replica, Taken the records taken over, Reconciled those that
	// took a quorum read, Failed the comparisons that could not be ended.
	Compared, Taken, Reconciled, Failed atomic.Uint64
	// Purged counts the dead records that were forgotten, by this node's doing.
	Purged atomic.Uint64
	// Unconfirmed counts the times that a dead record stayed because a member did not confirm it.
	Unconfirmed atomic.Uint64
	// Passes counts the passes that have ended.
	Passes atomic.Uint64
	// Diverged is how many leaves differed, over all comparisons of the last pass.
	Diverged atomic.Int64
	// Missed is how many comparisons the last pass could not make, or not end: Diverged says nothing of those.
	Missed atomic.Int64
}

// New makes a repairer; it starts nothing.
func New(o Options) *Repairer {
	return &Repairer{
		healing: healing{turn: make(chan struct{}, 1), obstacles: map[ring.Partition]error{}},
		o:       o, purges: make([]purgeState, o.Partitions), wake: make(chan struct{}, 1),
		backlog: backlog{parts: make([]waiting, o.Partitions)},
		looks:   looks{parts: make([]lastLook, o.Partitions)}, looked: make(chan struct{}, 1),
	}
}

// Counters returns the counters.
func (r *Repairer) Counters() *Counters { return &r.counters }

// Run passes over the partitions, and purges them, until ctx ends.
func (r *Repairer) Run(ctx context.Context) error {
	var purger sync.WaitGroup
	defer purger.Wait()
	purger.Go(func() { r.purgeLoop(ctx) })
	for ctx.Err() == nil {
		r.counters.Diverged.Store(r.pass(ctx))
		r.counters.Passes.Add(1)
		r.pause(ctx)
	}
	return nil
}

// maxRest bounds the rest after a partition. What took longer than a few seconds was mostly a wait, for a peer
// that hangs or for this node itself: one that hung for two minutes in the middle of a comparison would rest for 18.
const maxRest = 10 * time.Second

// leastRest is the shortest rest between two partitions: a sleep for each of them would cost more than looking at it.
const leastRest = 10 * time.Millisecond

// Pass compares every partition of this node with each of its other members, once, and tells how many
// leaves differed. It then purges what is due.
func (r *Repairer) Pass(ctx context.Context) (diverged int64) {
	diverged = r.pass(ctx)
	r.purgeAll(ctx)
	return diverged
}

// pass is Pass without the purges.
func (r *Repairer) pass(ctx context.Context) (diverged int64) {
	r.away, r.missed = map[ring.NodeID]bool{}, 0
	r.learn(ctx)
	parts := make([]ring.Partition, 0, together)
	for p := range ring.Partition(r.o.Partitions) {
		if ctx.Err() != nil {
			break
		}
		if c := r.o.Configuration(p); !c.Has(r.o.Self) {
			r.drop(ctx, p)
		} else if r.stays(c) {
			parts = append(parts, p)
		}
		if len(parts) == together || int(p) == r.o.Partitions-1 {
			diverged += r.compareAll(ctx, parts)
			parts = parts[:0]
		}
	}
	r.counters.Missed.Store(r.missed)
	poke(r.looked)
	return diverged
}

// learn has the local replica compute its sums of all partitions, once. It must scan those that were written before a
// restart. Peers that started at the same time do the same, and until then each partition would need its own request.
func (r *Repairer) learn(ctx context.Context) {
	if r.learnt {
		return
	}
	owed := time.Duration(0)
	for p := range ring.Partition(r.o.Partitions) {
		c := r.o.Configuration(p)
		if !r.stays(c) {
			continue
		}
		if ctx.Err() != nil {
			return
		}
		began := time.Now()
		_, _ = r.sums(ctx, p, c, r.o.Self, nil) // an error recurs when the sums are needed
		owed = r.pace(ctx, owed+time.Since(began), leastRest)
	}
	r.learnt = true
}

// pace rests Rest times the time owed, if that makes least or more, and returns what is still owed.
func (r *Repairer) pace(ctx context.Context, owed, least time.Duration) time.Duration {
	rest := time.Duration(r.o.Rest) * owed
	if rest < least {
		return owed
	}
	sleep(ctx, min(rest, maxRest))
	return 0
}

// stays reports whether this node is a member of a partition that does not move. While one moves, its transfer does what a
// comparison would, and more.
func (r *Repairer) stays(c ring.Configuration) bool {
	return len(c.Next) == 0 && slices.Contains(c.Members, r.o.Self)
}

// compareAll compares the roots of all parts at once, and then the leaves of those that differ. It rests Rest times as
// long as it works.
func (r *Repairer) compareAll(ctx context.Context, parts []ring.Partition) (diverged int64) {
	if len(parts) == 0 {
		return 0
	}
	began := time.Now()
	alike := r.alike(ctx, parts)
	owed := time.Since(began) // time that it has not rested for
	for i, p := range parts {
		if ctx.Err() != nil {
			break
		}
		c := r.o.Configuration(p)
		if !r.stays(c) {
			continue
		}
		began := time.Now()
		diverged += int64(r.look(ctx, p, c, alike[i]))
		owed = r.pace(ctx, owed+time.Since(began), leastRest)
	}
	r.pace(ctx, owed, 0)
	return diverged
}

// drop forgets what this node has of a partition that moved away.
func (r *Repairer) drop(ctx context.Context, p ring.Partition) {
	for more := true; more && ctx.Err() == nil; {
		began := time.Now()
		var err error
		if more, err = r.o.Drop(p); err != nil {
			r.o.Logger.Debug("cannot drop partition", "partition", p, "error", err)
			return
		}
		if more {
			sleep(ctx, time.Duration(r.o.Rest)*time.Since(began))
		}
	}
}

// look compares one partition with each of its other members but those in alike, which have just been found to hold the same.
func (r *Repairer) look(ctx context.Context, p ring.Partition, c ring.Configuration, alike []ring.NodeID) (diverged int) {
	var others []ring.NodeID // to be compared
	var differing []int
	for _, id := range c.Members {
		switch {
		case id == r.o.Self:
		case slices.Contains(alike, id):
			r.counters.Compared.Add(1)
		case r.o.Peer(id).Healthy():
			others = append(others, id)
		default:
			r.away[id] = true
			r.missed++
		}
	}
	if len(others) > 0 || len(alike) == 0 { // else the own sums are known
		own, err := r.own(ctx, p, c)
		if err != nil {
			r.failed(p, r.o.Self, err)
			r.looks.note(p, c.Epoch, true, nil)
			return 0
		}
		for _, id := range others {
			leaves, err := r.compareLeaves(ctx, p, c, own, id)
			differing = append(differing, leaves...)
			if err != nil && !errors.Is(err, errOpen) {
				r.failed(p, id, err)
			}
		}
	}
	r.looks.note(p, c.Epoch, false, differing)
	return len(differing)
}

func (r *Repairer) failed(p ring.Partition, id ring.NodeID, err error) {
	r.counters.Failed.Add(1)
	r.missed++
	r.o.Logger.Debug("comparison failed", "partition", p, "peer", id, "error", err)
}

func sleep(ctx context.Context, d time.Duration) {
	if d <= 0 { // as often in simulated time, where work takes none
		return
	}
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// compare copies the records that another replica holds in a newer state, and returns how many of its leaves differed
// from own, the local replica's sums.
func (r *Repairer) compare(ctx context.Context, p ring.Partition, c ring.Configuration, own []uint64, id ring.NodeID) (diverged int, err error) {
	leaves, err := r.compareLeaves(ctx, p, c, own, id)
	return len(leaves), err
}

// compareLeaves is compare, and returns the leaves that differed.
func (r *Repairer) compareLeaves(
	ctx context.Context, p ring.Partition, c ring.Configuration, own []uint64, id ring.NodeID,
) (leaves []int, err error) {
	r.counters.Compared.Add(1)
	theirs, err := r.sums(ctx, p, c, id, own)
	if err != nil {
		return nil, err
	}
	leaves = replicas.Differing(own, theirs)
	diverged := len(leaves)
	if diverged == 0 {
		return nil, nil
	}
	taken, reconciled := r.counters.Taken.Load(), r.counters.Reconciled.Load()
	ctx, end := flight.Work(ctx, "repair", "", nil, attribute.Int("kai.partition", int(p)), attribute.String("kai.peer.id", string(id)), attribute.Int("kai.diverged_leaves", diverged))
	err = r.take(ctx, p, c, id, leaves)
	end(err, attribute.Int64("kai.records.taken", int64(r.counters.Taken.Load()-taken)), attribute.Int64("kai.records.reconciled", int64(r.counters.Reconciled.Load()-reconciled)))
	return leaves, err
}

// sums returns a replica's sums, or nil if they equal own.
func (r *Repairer) sums(ctx context.Context, p ring.Partition, c ring.Configuration, id ring.NodeID, own []uint64) ([]uint64, error) {
	sums, _, err := r.source(id, p, c.Epoch).Sums(ctx, own)
	return sums, err
}

func (r *Repairer) source(id ring.NodeID, p ring.Partition, epoch uint32) replicas.Source {
	return replicas.Source{Node: id, Partition: p, Epoch: epoch, Ask: r.send}
}

// send asks a node and returns a copy of its reply.
func (r *Repairer) send(ctx context.Context, id ring.NodeID, q message.Request) message.Reply {
	q.Timeout = replicas.Patience(r.o.Timeout, id == r.o.Self)
	return replicas.Ask(ctx, r.o.Peer(id), q)
}
