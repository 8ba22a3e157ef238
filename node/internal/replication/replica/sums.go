package replica

import (
	"encoding/binary"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// leaves are a partition's; each is guarded by the stripe with its number, since a leaf is the keys of one
// stripe. A table is made when its partition is first written to, promised or compared, 16 KiB each.
type leaves [message.Leaves]leaf

// leaf is what a replica remembers of the keys of one leaf, in a cache line: a write comes from memory
// with all of it at once.
type leaf struct {
	// sum, if known, is that of all records of the leaf that are durable here. It is kept with each write, by an
	// addition under a lock that is held anyway: so that it can be told to a replica that compares
	// (anti-entropy) at no more than the price of a copy.
	sum uint64
	// Promises, by slot, in two pieces, so that they fit.
	stamps [leafSlots]record.Stamp
	epochs [leafSlots]uint32
	// writes that are staged and not yet visible, or visible and not yet counted.
	writes uint32
	known  bool
	// touched: since the scan under way began, a write was under way.
	touched bool
	// viewed: the scan under way sees all that was written to the leaf before, and nothing of what was since, whose changes are in sum.
	viewed bool
	// counted: the leaf's records are part of what this node holds: see held.
	counted bool
}

// leafSlots is how many promises a leaf has at most. Keys that share one share promises.
const leafSlots = 4

// promised is what was promised in slot i.
func (l *leaf) promised(i int) record.Ballot {
	return record.Ballot{Epoch: l.epochs[i], Stamp: l.stamps[i]}
}

// promise raises what is promised in slot i to b.
func (l *leaf) promise(i int, b record.Ballot) {
	if l.promised(i).Less(b) {
		l.epochs[i], l.stamps[i] = b.Epoch, b.Stamp
	}
}

// leaves returns those of p.
func (r *Replica) leaves(p ring.Partition) *leaves {
	at := &r.parts[p].leaves
	t := at.Load()
	if t == nil {
		fresh := new(leaves)
		if !at.CompareAndSwap(nil, fresh) {
			return at.Load()
		}
		t = fresh
	}
	return t
}

// ended notes that a write has changed the leaf's sum by change, or, lost, that nobody knows by how
// much. The stripe is locked.
func (l *leaf) ended(change uint64, lost bool) {
	l.writes--
	l.sum += change
	if lost {
		l.known, l.touched, l.viewed = false, true, false
	}
}

// sums answers with the sums of a partition's leaves: of each of its records, a hash of key and ballot.
// Two replicas hold the same exactly if their sums are equal, but for one in 2^64. A replica that is told
// the root of the asker's, and has the same, answers with nothing.
func (r *Replica) sumsOf(call *message.Call, patient bool) {
	field.SetReplicaFence(&call.Reply, r.PurgeFence(call.Partition))
	// While the partition moves, they stand for all that counted for a quorum of the old members: see settle.
	settled := r.isSettled(call.Partition, call.Epoch)
	all, known := r.knownSums(call.Partition)
	if field.FromMemory.In(&call.Request) && !(settled && known) {
		call.Reply.Status = message.Busy
		call.Completion.Done(call)
		return
	}
	if !settled {
		if !patient {
			r.aside(call)
			return
		}
		if err := r.settle(call.Partition, call.Epoch); err != nil {
			r.refuse(call, err)
			call.Completion.Done(call)
			return
		}
		all, known = r.knownSums(call.Partition)
	}
	if !known {
		if !r.scannable(call, patient) {
			return
		}
		var err error
		if all, err = r.scanSums(call.Partition); err != nil {
			r.refuse(call, err)
			call.Completion.Done(call)
			return
		}
	}
	if items := call.Request.Items; len(items) != 8 || binary.LittleEndian.Uint64(items) != message.Root(all[:]) {
		items = slices.Grow(call.Room[:0], 8*len(all))
		for _, s := range all {
			items = binary.LittleEndian.AppendUint64(items, s)
		}
		call.Reply.Items, call.Room = items, items
	}
	call.Completion.Done(call)
}

// sumsOfNothing notes that p, to which nobody can write now, holds nothing.
func (r *Replica) sumsOfNothing(p ring.Partition) {
	t := r.leaves(p)
	for i := range t {
		st := &r.stripes[i]
		st.mu.Lock()
		if t[i].writes == 0 {
			t[i].sum, t[i].known = 0, true
			r.held.count(p, &t[i], 0, 0)
		}
		st.mu.Unlock()
	}
}

// knownSums are the sums of a partition, if all are known.
func (r *Replica) knownSums(p ring.Partition) (all [message.Leaves]uint64, known bool) {
	t := r.leaves(p)
	for i := range t {
		st := &r.stripes[i]
		st.mu.Lock()
		all[i], known = t[i].sum, t[i].known
		st.mu.Unlock()
		if !known {
			return all, false
		}
	}
	return all, true
}

// scanSums reads a partition, and keeps the sums of the leaves to which nobody wrote while it began. Those of the
// others are as the scan found them; the next one may have more luck.
func (r *Replica) scanSums(p ring.Partition) (all [message.Leaves]uint64, err error) {
	r.scanning.Lock()
	defer r.scanning.Unlock()
	if all, known := r.knownSums(p); known { // who held the lock has found them: after a start all members ask at once
		return all, nil
	}
	return r.scan(p)
}

// scan is scanSums for who holds r.scanning.
func (r *Replica) scan(p ring.Partition) (all [message.Leaves]uint64, err error) {
	if r.Unloaded(p) {
		return all, errNotLoaded
	}
	t := r.leaves(p)
	for i := range t {
		st := &r.stripes[i]
		st.mu.Lock()
		t[i].touched = t[i].writes > 0
		st.mu.Unlock()
	}
	begun, mortals := false, uint32(0)
	var records, bytes [message.Leaves]int64
	err = r.storage.ScanHeads(p, nil, func(key, enc []byte, omitted int) error {
		if !begun {
			begun = true
			r.view(t)
		}
		hash := ring.Hash(key)
		leaf := message.Leaf(hash)
		all[leaf] += message.Term(hash, record.PeekBallot(enc))
		if n := headHolds(key, enc, omitted); n > 0 {
			records[leaf]++
			bytes[leaf] += int64(n)
		}
		if dead, expires := record.Dead(enc, 0); dead || expires != 0 {
			mortals = 1
		}
		return nil
	})
	if !begun {
		r.view(t)
	}
	r.parts[p].mortals.Add(mortals)
	for i := range t {
		st := &r.stripes[i]
		st.mu.Lock()
		l := &t[i]
		switch {
		case err != nil:
		case l.known:
			all[i] = l.sum
		case l.viewed:
			l.sum += all[i]
			all[i], l.known = l.sum, true
			since := &r.held.since[i]
			r.held.count(p, l, records[i]+since.records.Load(), bytes[i]+since.bytes.Load())
		}
		l.viewed = false
		st.mu.Unlock()
	}
	return all, err
}

// view is for a scan that has just come to its first record, or to the end: what it finds is what was there by now. A leaf to which nobody was writing then can be known in the end, however
// much is written to it meanwhile: a partition may take long to read, and after a restart one key that is written each second would have all of it read in each pass, for good.
func (r *Replica) view(t *leaves) {
	for i := range t {
		st := &r.stripes[i]
		st.mu.Lock()
		if l := &t[i]; !l.known && !l.touched {
			l.sum, l.viewed = 0, true
			r.held.since[i].records.Store(0)
			r.held.since[i].bytes.Store(0)
		}
		st.mu.Unlock()
	}
}
