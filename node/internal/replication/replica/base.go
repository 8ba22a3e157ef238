package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// baseSink implements basefile.Sink. Attaching it equals calling Learn for each of its records.
type baseSink struct {
	r      *Replica
	p      ring.Partition
	epoch  uint32
	writer *basefile.Writer

	totals totals
	top    record.Ballot // the highest ballot
	ticks  uint64        // the latest stamp, of any epoch
	// oldestMortal is when the oldest record that is dead or expires was written, if mortal is set.
	oldestMortal record.Stamp
	mortal       bool
}

// totals is what records add to each leaf.
type totals [message.Leaves]struct {
	sum            uint64
	records, bytes int64
}

// add counts a record, or with sign -1 takes that back.
func (t *totals) add(key, enc []byte, sign int64) {
	hash := ring.Hash(key)
	l := &t[message.Leaf(hash)]
	l.sum += uint64(sign) * message.Term(hash, record.PeekBallot(enc))
	if n := record.Holds(key, enc); n > 0 {
		l.records, l.bytes = l.records+sign, l.bytes+sign*int64(n)
	}
}

// sum is that of all leaves.
func (t *totals) sum() (sum uint64) {
	for i := range t {
		sum += t[i].sum
	}
	return sum
}

// Receive implements basefile.Receiver for a partition in whose joint configuration this node is new.
func (r *Replica) Receive(ctx context.Context, p ring.Partition, epoch uint32, bytes int) basefile.Sink {
	if r.follows(p, epoch, 0) != message.OK || !r.receives(p, epoch) || r.transfers.unattached[p].Load() == epoch {
		return nil
	}
	in := &baseSink{r: r, p: p, epoch: epoch, writer: r.storage.Receive(ctx, p, bytes)}
	if in.writer == nil {
		return nil
	}
	in.writer.Written = in.note
	return in
}

// receives reports whether this node is new in p at that epoch, which it follows.
func (r *Replica) receives(p ring.Partition, epoch uint32) bool {
	c := r.opts.Configurations.Configuration(p)
	return c.Epoch == epoch && r.newcomer(c) && r.cleans.done[p].Load() == epoch && !r.Withheld(p) &&
		!r.hasLost(p) && r.voting.Load()
}

// Add implements basefile.Sink.
func (in *baseSink) Add(key, enc []byte) (bool, error) {
	if !in.writer.Takes(len(enc)) || len(key) == 0 || len(key) > record.MaxInternalKey ||
		record.PeekBallot(enc).IsZero() {
		return false, nil // Learn stores it, or says what is wrong
	}
	return true, in.failed(in.writer.Add(key, enc))
}

// failed returns err. Unless that is nil, the next attempt of the pull learns records one by one, which needs no file
// and also replaces damaged records.
func (in *baseSink) failed(err error) error {
	if err != nil {
		in.r.transfers.unattached[in.p].Store(in.epoch)
	}
	return err
}

// note accounts for a record in the files.
func (in *baseSink) note(key, enc []byte) {
	in.totals.add(key, enc, 1)
	b := record.PeekBallot(enc)
	if in.ticks = max(in.ticks, b.Stamp.Ticks()); in.top.Less(b) {
		in.top = b
	}
	if dead, expires := record.Dead(enc, 0); dead || expires != 0 {
		if at := writtenAt(enc); !in.mortal || at < in.oldestMortal {
			in.mortal, in.oldestMortal = true, at
		}
	}
}

// Close implements basefile.Sink.
func (in *baseSink) Close() { in.writer.Close() }

var errNotAttached = errors.New("replica: cannot attach files now")

// Attach implements basefile.Sink. The partition is not served meanwhile.
func (in *baseSink) Attach() (err error) {
	r, p := in.r, in.p
	defer func() {
		if err != nil && !errors.Is(err, errNotAttached) && !r.opts.Refused(err) {
			err = in.failed(err)
		}
	}()
	files, err := in.writer.Finish()
	if err != nil || files == nil {
		return in.failed(err)
	}
	if !in.gate() {
		return errNotAttached
	}
	defer r.ungate(p)
	if !r.quiescent(p) {
		if err := r.flush(); err != nil {
			return err
		}
	}
	if !in.cover() {
		return errNotAttached
	}
	visible, err := in.reconcile(files)
	if err != nil {
		return err
	}
	r.untrackWrites(p)
	r.beginOnAllLeaves(p)
	err = r.storage.AttachSummed(p, files, visible.sum())
	lost := false
	if err != nil {
		visible, lost = new(totals), r.fault(p, err) != message.Busy
	}
	r.opts.Attached(p)
	r.eachLeaf(p, func(i int, l *leaf) {
		l.ended(visible[i].sum, lost)
		if l.counted {
			r.held.parts[p].add(visible[i].records, visible[i].bytes)
		} else if l.viewed {
			r.held.since[i].add(visible[i].records, visible[i].bytes)
		}
	})
	return err
}

// gate is Replica.gate, unless the partition's configuration has changed or is changing.
func (in *baseSink) gate() bool {
	r, p := in.r, in.p
	r.confMu.Lock()
	_, adopting := r.adopting[p]
	_, running := r.cleans.running[p]
	ok := !adopting && !running && r.receives(p, in.epoch)
	if ok {
		r.cleans.running[p] = struct{}{}
		r.parts[p].serves.Store(0)
	}
	r.confMu.Unlock()
	if ok {
		r.sweep()
	}
	return ok
}

// cover stages what must precede the records in the log, and raises the promises. It fails if the store is busy.
func (in *baseSink) cover() bool {
	r, part := in.r, &in.r.parts[in.p]
	if !r.opts.Fence.Staged(in.ticks) {
		return false
	}
	r.raiseFloor(in.p, in.top)
	if in.ticks > part.newest.Load() {
		part.newest.Store(in.ticks)
	}
	if !in.mortal {
		return true
	}
	part.mortals.Add(1)
	return r.opts.PurgeAge == nil || r.noteArrival(in.p, in.oldestMortal, r.opts.Wall())
}

// reconcile handles the keys that were written during the pull and are in the files too. What was written lies on top,
// so it is replaced where the files have a newer state. reconcile returns the totals of the files' other records.
func (in *baseSink) reconcile(files *basefile.Set) (*totals, error) {
	r, visible, w := in.r, in.totals, &purging{}
	var enc []byte
	err := r.storage.ScanHeads(in.p, nil, func(key, head []byte, omitted int) (err error) {
		var f *basefile.File
		if enc, f, err = files.Get(enc[:0], key); f == nil {
			return err
		}
		visible.add(key, enc, -1)
		own, b := state{record.PeekBallot(head), headHolds(key, head, omitted)}, record.PeekBallot(enc)
		if !own.ballot.Less(b) {
			return nil
		}
		call := &message.Call{Completion: w, Request: message.Request{
			Kind: message.Accept, Partition: in.p, Hash: ring.Hash(key), Key: slices.Clone(key), Record: enc,
		}}
		w.wait.Add(1)
		st := r.stripe(call.Hash)
		st.mu.Lock()
		answered := r.stage(st, call, b, own, true)
		if st.mu.Unlock(); answered != nil {
			answered.finish()
		}
		return nil
	})
	if w.wait.Wait(); err == nil && w.err != nil {
		err = fmt.Errorf("%w: the store has refused a record", errNotAttached)
	}
	return &visible, err
}

// dropInBulk forgets the base files of p, which is not served, and a batch of its other records behind after. It
// returns the last key of that batch, if any. The sums and counts of p are unknown afterwards.
func (r *Replica) dropInBulk(p ring.Partition, after []byte) ([]byte, error) {
	last, changed, err := r.storage.Drop(p, after)
	if changed {
		r.forgetSums(p)
	}
	r.forgetDamage(p)
	return last, err
}

// forgetSums makes the sums and counts of p unknown, so that the next comparison scans it.
func (r *Replica) forgetSums(p ring.Partition) {
	r.eachLeaf(p, func(_ int, l *leaf) {
		if l.counted {
			r.held.counted[p].Add(^uint32(0))
		}
		l.known, l.touched, l.viewed, l.counted = false, true, false, false
	})
	r.held.parts[p].records.Store(0)
	r.held.parts[p].bytes.Store(0)
}

// beginOnAllLeaves notes a write to each leaf of p. The caller ends them.
func (r *Replica) beginOnAllLeaves(p ring.Partition) {
	r.eachLeaf(p, func(_ int, l *leaf) { l.writes, l.touched = l.writes+1, true })
}

// eachLeaf calls fn with the leaves of p, each under its stripe's lock.
func (r *Replica) eachLeaf(p ring.Partition, fn func(i int, l *leaf)) {
	t := r.leaves(p)
	for i := range t {
		r.stripes[i].mu.Lock()
		fn(i, &t[i])
		r.stripes[i].mu.Unlock()
	}
}
