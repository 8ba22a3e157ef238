package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// A replica may serve a partition before it has loaded it from the cluster's initial snapshot. Its state is then that
// snapshot overlaid by the local records. See ../../bucket/load/DESIGN.md.

// Origin reads the initial snapshot, as this replica would store it. It holds no internal keys.
type Origin interface {
	// Peek answers from memory, and does not block. The record is nil for an absent key, and must not be modified.
	Peek(p ring.Partition, hash uint64, key []byte) (enc []byte, known bool)
	// Fetch waits until Peek knows the key or the read has failed.
	Fetch(ctx context.Context, p ring.Partition, hash uint64, key []byte)
	// Hurry asks for p to be loaded next. It does not block.
	Hurry(p ring.Partition)
}

const (
	// keyWait and partitionWait bound how long a request waits for the origin.
	keyWait       = 2 * time.Second
	partitionWait = 10 * time.Second
)

// errNotLoaded means that only the origin could answer. It is reported as Busy.
var errNotLoaded = errors.New("replica: the partition has not been loaded from the bucket yet")

// deferred is the state of the partitions that Defer has named.
type deferred struct {
	origin Origin
	loads  []*deferredLoad // nil for the other partitions
	left   atomic.Int64    // loads that have not ended
	// waiting and waitingBytes count the calls that wait for the origin.
	waiting, waitingBytes atomic.Int64
	maxBytes              int64
}

type deferredLoad struct {
	// storing is held while records of the origin are stored, and to end the load.
	storing chan struct{}
	ended   chan struct{}
}

// loadedName is the Journal name of the mark that a partition no longer depends on the origin.
func loadedName(p ring.Partition) string { return fmt.Sprintf("loaded/%d", p) }

// Defer makes the replica read partitions from origin until Fill has loaded them, in this run or an earlier one. It
// must precede all messages, in every run.
func (r *Replica) Defer(origin Origin, partitions []ring.Partition) error {
	d := &deferred{origin: origin, maxBytes: int64(r.opts.QueueBytes)}
	d.loads = make([]*deferredLoad, len(r.parts))
	for _, p := range partitions {
		if mark, err := r.opts.Journal.Meta(loadedName(p)); err != nil {
			return fmt.Errorf("replica: load marker of partition %d: %w", p, err)
		} else if len(mark) == 0 {
			d.loads[p] = &deferredLoad{storing: make(chan struct{}, 1), ended: make(chan struct{})}
			d.left.Add(1)
		}
	}
	r.deferred.Store(d)
	for p, load := range d.loads {
		r.parts[p].unloaded.Store(load != nil)
	}
	return nil
}

// Unloaded reports whether p still depends on the origin, so that a scan would miss records.
// Once false, it stays false.
func (r *Replica) Unloaded(p ring.Partition) bool {
	return int(p) < len(r.parts) && r.parts[p].unloaded.Load()
}

// AwaitLoaded has p loaded next, and returns nil once its records can be scanned. It waits for a limited time.
func (r *Replica) AwaitLoaded(p ring.Partition) error { return r.awaitLoaded(p, partitionWait) }

func (r *Replica) awaitLoaded(p ring.Partition, patience time.Duration) error {
	if !r.Unloaded(p) {
		return nil
	}
	d := r.deferred.Load()
	d.origin.Hurry(p)
	select {
	case <-d.loads[p].ended:
		return nil
	case <-time.After(patience):
		return errNotLoaded
	}
}

// whileUnloaded calls store unless p's load has ended, which it cannot do meanwhile.
func (r *Replica) whileUnloaded(p ring.Partition, store func() error) error {
	if !r.Unloaded(p) {
		return nil
	}
	load := r.deferred.Load().loads[p]
	load.storing <- struct{}{}
	defer func() { <-load.storing }()
	if !r.Unloaded(p) {
		return nil
	}
	return store()
}

// endLoad durably separates p from the origin. It is called through whileUnloaded.
func (r *Replica) endLoad(p ring.Partition) error {
	durable := make(chan error, 1)
	r.opts.Journal.PutMeta(loadedName(p), []byte{1}, committed(func(err error) { durable <- err }))
	if err := <-durable; err != nil {
		return err
	}
	r.parts[p].unloaded.Store(false)
	d := r.deferred.Load()
	d.left.Add(-1)
	close(d.loads[p].ended)
	return nil
}

// abandonLoad precedes the clearing of p. The origin's records would otherwise outlive it.
func (r *Replica) abandonLoad(p ring.Partition) error {
	return r.whileUnloaded(p, func() error { return r.endLoad(p) })
}

// loadThrough is load for a partition that was unloaded before the call. It never waits for the origin.
func (r *Replica) loadThrough(
	p ring.Partition, hash uint64, key, dst []byte, patient bool,
) (enc []byte, found, known bool, err error) {
	enc, found, known, err = r.loadLocal(p, hash, key, dst, patient)
	if found || !known || err != nil || record.Internal(key) {
		return enc, found, known, err
	}
	original, known := r.deferred.Load().origin.Peek(p, hash, key)
	switch {
	case !r.Unloaded(p): // the key may have been purged since
		return r.loadLocal(p, hash, key, dst, patient)
	case known && (original == nil || r.coverStamp(p, record.PeekBallot(original).Stamp.Ticks())):
		return append(dst, original...), original != nil, true, nil
	case !patient:
		return dst, false, false, nil
	}
	return dst, false, true, errNotLoaded
}

// coverStamp does for a stamp of the origin what an accept would have done. It fails if the store is busy.
func (r *Replica) coverStamp(p ring.Partition, ticks uint64) bool {
	raiseTo(&r.parts[p].newest, ticks)
	return r.opts.Fence.Staged(ticks)
}

// peekBallot is Storage.PeekBallot for the replica's whole state.
func (r *Replica) peekBallot(p ring.Partition, hash uint64, key []byte) (b record.Ballot, holds uint32, known bool) {
	unloaded := r.Unloaded(p)
	if b, holds, known = r.storage.PeekBallot(p, hash, key); !unloaded || !known || !b.IsZero() {
		return b, holds, known
	}
	enc, found, known, err := r.loadThrough(p, hash, key, nil, false)
	if !found || err != nil {
		return b, 0, known && err == nil
	}
	return record.PeekBallot(enc), record.Holds(key, enc), true
}

// peekHead is peekBallot for a caller that will not read the value.
func (r *Replica) peekHead(p ring.Partition, hash uint64, key []byte) (b record.Ballot, holds uint32, known bool) {
	if r.Unloaded(p) {
		return r.peekBallot(p, hash, key)
	}
	return r.storage.PeekHead(p, hash, key)
}

// holdsOriginal reports whether the key's state is certain to be that of the origin, without reading the origin. It
// reads the disk only if patient is set.
func (r *Replica) holdsOriginal(p ring.Partition, hash uint64, key []byte, patient bool) bool {
	if !r.Unloaded(p) || key == nil || record.Internal(key) {
		return false
	}
	_, found, known, err := r.loadLocal(p, hash, key, nil, patient)
	return known && !found && err == nil && r.Unloaded(p) // after the load, the key may have been purged
}

// ballotOf returns the ballot of a record, or zero for nil.
func ballotOf(enc []byte) (b record.Ballot) {
	if enc != nil {
		b = record.PeekBallot(enc)
	}
	return b
}

// needsOrigin reports whether the key must be fetched before it can be read. It reads the disk.
func (r *Replica) needsOrigin(p ring.Partition, hash uint64, key []byte) bool {
	if !r.Unloaded(p) || len(key) > record.MaxKey {
		return false
	}
	if _, _, known := r.peekBallot(p, hash, key); known {
		return false
	}
	if _, found, _, err := r.loadLocal(p, hash, key, nil, true); found || err != nil {
		return false
	}
	_, known := r.deferred.Load().origin.Peek(p, hash, key)
	return !known
}

// fetchKey is the part of preload that waits for the origin.
func (r *Replica) fetchKey(p ring.Partition, hash uint64, key []byte) {
	if r.needsOrigin(p, hash, key) {
		r.fetchAll([][]byte{key}, keyWait)
	}
}

func (r *Replica) fetchAll(keys [][]byte, patience time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var fetches sync.WaitGroup
	origin := r.deferred.Load().origin
	for _, key := range keys {
		hash := ring.Hash(key)
		p := ring.PartitionOf(hash, len(r.parts))
		fetches.Go(func() { origin.Fetch(ctx, p, hash, key) })
	}
	fetches.Wait()
}

// divert takes a call of the disk queue that must wait for the origin, so that it delays no other. It reads the disk.
func (r *Replica) divert(call *message.Call) bool {
	d := r.deferred.Load()
	if d == nil || d.left.Load() == 0 {
		return false
	}
	var cold [][]byte
	switch call.Kind {
	case message.Read, message.Prepare, message.Accept:
		if r.needsOrigin(call.Partition, call.Hash, call.Key) {
			cold = append(cold, call.Key)
		}
	case message.ReadMany:
		for it, rest, ok := message.NextItem(call.Request.Items); ok; it, rest, ok = message.NextItem(rest) {
			hash := ring.Hash(it.Key)
			summed := it.Digest && field.LeafSums.In(&call.Request) // message.OriginSum answers that
			if !summed && r.needsOrigin(ring.PartitionOf(hash, len(r.parts)), hash, it.Key) {
				cold = append(cold, it.Key)
			}
		}
	case message.Sums, message.Transfer, message.List, message.Fetch:
		if !r.Unloaded(call.Partition) {
			return false
		}
		d.wait(call, 1, func() bool {
			if r.awaitLoaded(call.Partition, patienceOf(call, partitionWait)) != nil {
				return false
			}
			r.aside(call)
			return true
		})
		return true
	}
	if len(cold) > 0 {
		d.wait(call, len(cold), func() bool {
			r.fetchAll(cold, patienceOf(call, keyWait))
			r.send(call, true)
			return true
		})
	}
	return len(cold) > 0
}

// patienceOf leaves time for a refusal to reach the sender, which would otherwise suspect this node.
func patienceOf(call *message.Call, most time.Duration) time.Duration {
	if call.Timeout <= 0 {
		return most
	}
	return min(call.Timeout/4*3, most)
}

// wait runs answer on its own goroutine. The call is Busy if answer returns false, or if too many reads are waiting.
func (d *deferred) wait(call *message.Call, reads int, answer func() bool) {
	bytes := int64(brought(call))
	waiting, waitingBytes := d.waiting.Add(int64(reads)), d.waitingBytes.Add(bytes)
	end := func(answered bool) {
		d.waiting.Add(-int64(reads))
		if d.waitingBytes.Add(-bytes); !answered {
			call.Reply = message.Reply{Status: message.Busy}
			call.Completion.Done(call)
		}
	}
	if waiting > maxQueued/4 || waitingBytes-bytes >= d.maxBytes {
		end(false)
		return
	}
	go func() { end(answer()) }()
}
