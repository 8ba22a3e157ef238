package replica

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// transfers is what a replica knows of the moves of its partitions.
type transfers struct {
	// settled has, by partition, the epoch since which no write of an earlier one can become durable
	// here: from then on a scan misses nothing that counted for a quorum of an earlier epoch.
	settled []atomic.Uint32
	// pulled has, by partition, the joint epoch for which this node has what its old members held.
	pulled []atomic.Uint32
	// joined has, by partition, the argument of Withhold.
	joined []atomic.Uint32
	// unattached has, by partition, the joint epoch in which files could not be attached.
	unattached []atomic.Uint32
	// settling is a lock that whoever waits for the disk may hold.
	settling chan struct{}
	mu       sync.Mutex
	waiting  map[ring.Partition]uint32 // to be settled at that epoch, which is followed here
	// askers has, by partition, a channel that is closed to answer the Pulled request that waits.
	askers map[ring.Partition]chan struct{}
	// written has a filter for each partition that this node is pulling, and filters counts them.
	written []atomic.Pointer[writtenFilter]
	filters atomic.Int32
}

func newTransfers(partitions int) transfers {
	return transfers{settled: make([]atomic.Uint32, partitions), pulled: make([]atomic.Uint32, partitions),
		joined: make([]atomic.Uint32, partitions), unattached: make([]atomic.Uint32, partitions),
		settling: make(chan struct{}, 1), waiting: map[ring.Partition]uint32{},
		askers: map[ring.Partition]chan struct{}{}, written: make([]atomic.Pointer[writtenFilter], partitions)}
}

// PulledName is the Journal name of the mark that a partition was pulled.
func PulledName(p ring.Partition) string { return fmt.Sprintf("pulled/%d", p) }

// LoadPulled reads the marks and purge fences of earlier lives. It comes before the replica answers anything.
func (r *Replica) LoadPulled(meta func(name string) ([]byte, error)) error {
	for p := range r.transfers.pulled {
		b, err := meta(PulledName(ring.Partition(p)))
		switch {
		case err != nil:
			return fmt.Errorf("replica: transfer marker of partition %d: %w", p, err)
		case len(b) == 4:
			r.transfers.pulled[p].Store(binary.BigEndian.Uint32(b))
		case b != nil:
			return fmt.Errorf("replica: transfer marker of partition %d has %d bytes: %w", p, len(b), record.ErrCorrupt)
		}
		if b, err = meta(CleanName(ring.Partition(p))); err != nil {
			return fmt.Errorf("replica: transfer marker of partition %d: %w", p, err)
		}
		if len(b) == 4 {
			r.cleans.done[p].Store(binary.BigEndian.Uint32(b))
		}
		if err := r.loadPurgeFence(meta, ring.Partition(p)); err != nil {
			return err
		}
	}
	return nil
}

// Pulled reports whether this node has what the old members of p's joint configuration epoch held.
func (r *Replica) Pulled(p ring.Partition, epoch uint32) bool {
	return r.transfers.pulled[p].Load() == epoch
}

// MarkPulled says so, durably; done hears when it is. All that was learned before is on disk then. fence
// is the highest purge fence of those that it was pulled from: what they have purged is not to come
// back here. It waits for the disk.
func (r *Replica) MarkPulled(p ring.Partition, epoch uint32, fence record.Ballot, done func(error)) {
	if err := r.raisePurgeFence(p, fence); err != nil {
		done(err)
		return
	}
	r.opts.Journal.PutMeta(PulledName(p), binary.BigEndian.AppendUint32(nil, epoch), committed(func(err error) {
		if err == nil {
			r.transfers.pulled[p].Store(epoch)
			r.untrackWrites(p)
			r.transfers.releaseAsker(p, nil)
		}
		done(err)
	}))
}

// scannable reports whether call may scan the storage now. If not, it is answered, or will be on a
// goroutine that may wait for the disk.
func (r *Replica) scannable(call *message.Call, patient bool) bool {
	if !patient {
		r.aside(call)
	}
	return patient
}

var errPageFull = errors.New("page full")

// transfer answers with a page of a partition that moves away. It reads the disk, on a goroutine of
// its own.
func (r *Replica) transfer(call *message.Call, patient bool) {
	conf := r.opts.Configurations.Configuration(call.Partition)
	if conf.Epoch != call.Epoch || len(call.Request.Items) == 0 && (len(conf.Next) == 0 || !slices.Contains(conf.Members, r.opts.Self)) {
		call.Reply.Status = message.NotReplica
		call.Completion.Done(call)
		return
	}
	if !r.scannable(call, patient) {
		return
	}
	var leaves *message.LeafSet
	if len(call.Request.Items) > 0 {
		leaves = (*message.LeafSet)(call.Request.Items)
	}
	if err := r.settle(call.Partition, call.Epoch); err != nil {
		r.refuse(call, err)
		call.Completion.Done(call)
		return
	}
	room := pages.Get().(*[]byte)
	page, err := r.fillPage(message.BeginPage((*room)[:0]), call, leaves, len(conf.Next) > 0)
	if err != nil {
		r.refuse(call, err)
	} else {
		call.Reply.Items = page
		field.SetReplicaFence(&call.Reply, r.PurgeFence(call.Partition))
	}
	call.Completion.Done(call)
	if cap(page) <= maxPooledPage {
		*room = page
		pages.Put(room)
	}
}

// maxPooledPage has room for a value of the default maximum size.
const maxPooledPage = 2 << 20

var pages = sync.Pool{New: func() any { return new([]byte) }}

// maxDeltaScan is how many bytes are scanned for one page of a Delta. The next record then ends the page, selected or
// not, because a page's last key is the position. So a request for few records of a large partition cannot time out.
const maxDeltaScan = 16 * message.BulkPageBytes

// fillPage appends the records that a Transfer asks for. Pages of a partition that moves are larger.
func (r *Replica) fillPage(page []byte, call *message.Call, leaves *message.LeafSet, moving bool) ([]byte, error) {
	appendRow := message.AppendRow
	if moving {
		appendRow = message.AppendBulkRow
	}
	want, delta, scanned := inLeaves(leaves), call.Delta(), 0
	if wanted := want; delta.Since != 0 {
		want = func(key, head []byte) bool {
			scanned += len(key) + len(head)
			return (scanned > maxDeltaScan || delta.Has(head)) && (wanted == nil || wanted(key, head))
		}
	}
	scan := r.scanWhere
	if field.IsForRepair(&call.Request) {
		scan = r.scanRemains
	}
	err := scan(call.Partition, field.Cursor(&call.Request), want, func(key, enc []byte) error {
		if field.RegistersOnly.In(&call.Request) && !record.Internal(key) {
			return nil
		}
		var ok bool
		if page, ok = appendRow(page, key, enc); !ok {
			return errPageFull
		}
		// After a large value, the next is probably as large, and would be read in vain.
		if len(enc) > message.BulkPageBytes/2 || scanned > maxDeltaScan {
			page = message.EndPage(page)
			return errPageFull
		}
		return nil
	})
	if errors.Is(err, errPageFull) {
		err = nil
	}
	return page, err
}

// inLeaves returns a filter for scanWhere. Nil leaves stand for all.
func inLeaves(leaves *message.LeafSet) func(key, head []byte) bool {
	if leaves == nil {
		return nil
	}
	return func(key, _ []byte) bool { return leaves.Has(message.Leaf(ring.Hash(key))) }
}

// scanWhere scans the records that want accepts, or all records if want is nil.
func (r *Replica) scanWhere(
	p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error,
) error {
	if err := r.AwaitLoaded(p); err != nil {
		return err
	}
	return r.storage.ScanWhere(p, after, want, fn)
}

// Page calls fn with the records of p behind the key after that lie in leaves, until they have limit bytes. Then it returns the last one's key, since there may be
// others; else nil. It is a Transfer to this node itself: it reads the disk once for many of a transfer's pages, and blocks for that; fn must not block. What is on
// its way to the disk may be missing. It ends with fn's first error.
func (r *Replica) Page(p ring.Partition, epoch uint32, after []byte, leaves *message.LeafSet, limit int, fn func(hash uint64, key, enc []byte) error) (last []byte, err error) {
	if s := r.serve(p, epoch, len(after)); s != message.OK {
		return nil, fmt.Errorf("replica: cannot read records of partition %d: %s", p, s)
	}
	size := 0
	err = r.scanWhere(p, after, inLeaves(leaves), func(key, enc []byte) error {
		if err := fn(ring.Hash(key), key, enc); err != nil {
			return err
		}
		if size += len(key) + len(enc); size < limit {
			return nil
		}
		last = slices.Clone(key)
		return errPageFull
	})
	if errors.Is(err, errPageFull) {
		return last, nil
	}
	return nil, err
}

// isSettled reports whether there is nothing to settle for epoch's configuration of p.
func (r *Replica) isSettled(p ring.Partition, epoch uint32) bool {
	return len(r.opts.Configurations.Configuration(p).Next) == 0 || r.transfers.settled[p].Load() == epoch
}

// settle returns when no accept of an epoch before the joint one, which is followed here, can become
// durable any more: whoever checked the epoch before has staged its write and let go of its stripe, and
// the log, which is in order, is durable beyond it.
// Those that wait while another flushes share the next one.
func (r *Replica) settle(p ring.Partition, epoch uint32) error {
	if r.isSettled(p, epoch) {
		return nil
	}
	t := &r.transfers
	if r.quiescent(p) {
		t.settled[p].Store(epoch)
		return nil
	}
	t.mu.Lock()
	t.waiting[p] = epoch
	t.mu.Unlock()
	t.settling <- struct{}{}
	defer func() { <-t.settling }()
	if r.isSettled(p, epoch) {
		return nil
	}
	t.mu.Lock()
	waiting := t.waiting
	t.waiting = map[ring.Partition]uint32{}
	t.mu.Unlock()
	if err := r.flush(); err != nil {
		return err
	}
	waiting[p] = epoch // of one that failed before
	for p, epoch := range waiting {
		t.settled[p].Store(epoch)
	}
	return nil
}

// quiescent reports whether every write to p that was admitted before the call is durable. It takes each stripe lock,
// as flush does, but needs no sync. A write with an unknown outcome leaves its leaf unknown.
func (r *Replica) quiescent(p ring.Partition) bool {
	t := r.leaves(p)
	for i := range t {
		st := &r.stripes[i]
		st.mu.Lock()
		quiet := t[i].known && t[i].writes == 0
		st.mu.Unlock()
		if !quiet {
			return false
		}
	}
	return true
}

// answerPulled answers Pulled. A replica that stays needs nothing, if even without what it may have
// missed a read quorum of the new members meets every write that counted: see placement's DESIGN.
// With field.AwaitPull, one request per partition waits for the pull, so that a move ends without a polling delay.
func (r *Replica) answerPulled(call *message.Call) {
	answer := func(call *message.Call) {
		if !r.Pulled(call.Partition, call.Epoch) {
			call.Reply.Status = message.Busy
		}
		call.Completion.Done(call)
	}
	t, p, released := &r.transfers, call.Partition, make(chan struct{})
	t.mu.Lock()
	waits := field.AwaitPull.In(&call.Request) && t.askers[p] == nil && !r.Pulled(p, call.Epoch)
	if waits {
		t.askers[p] = released
	}
	t.mu.Unlock()
	if !waits {
		answer(call)
		return
	}
	call = call.Keep()
	go func() {
		select {
		case <-released:
		case <-time.After(min(call.Timeout/2, maxPulledWait)):
			t.releaseAsker(p, released)
		}
		answer(call)
	}()
}

// maxPulledWait is short because a stopping node waits for its handlers.
const maxPulledWait = 250 * time.Millisecond

// releaseAsker ends the wait of p's Pulled request, if it is the given one or that is nil.
func (t *transfers) releaseAsker(p ring.Partition, which chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.askers[p]; c != nil && (which == nil || which == c) {
		close(c)
		delete(t.askers, p)
	}
}

// purged reports whether the state at b may be one that all members have forgotten. What the survivors of a lost partition gather is not:
// nobody can purge there. While a partition moves
// nobody purges, and what a new member learns may be older than a fence that it has of an earlier membership.
func (r *Replica) purged(call *message.Call, b record.Ballot) bool {
	return call.Kind != message.Gather && len(r.opts.Configurations.Configuration(call.Partition).Next) == 0 && !r.PurgeFence(call.Partition).Less(b)
}

// Learn stores a record that another replica had accepted, unless this one has a newer state. It is
// no vote: no promise stands against it. So it is for transfers to a new member, since whatever was
// promised here for a higher ballot, the quorum that promised it includes a quorum of the old members, who
// had this record to tell (node/internal/cluster/placement/DESIGN.md); and for what is known to be chosen. The call is
// an Accept's, with the epoch of the joint configuration; it must not be used by a goroutine that may not wait for the
// disk.
func (r *Replica) Learn(call *message.Call) { r.learn(call, r.serve) }

func (r *Replica) learn(call *message.Call, serve func(p ring.Partition, epoch uint32, key int) message.Status) {
	call.Reply = message.Reply{Status: message.OK}
	b := record.PeekBallot(call.Request.Record)
	if b.IsZero() {
		call.Reply.Status = message.Invalid
		call.Completion.Done(call)
		return
	}
	st := r.stripe(call.Hash)
	st.mu.Lock()
	absent := r.neverWritten(call.Partition, call.Hash)
	if !absent { // into memory first, so that the stripe's lock is not held while the disk works
		st.mu.Unlock()
		reserved, _ := r.preload(call) // a copy has no limit
		defer r.releaseLarge(reserved)
		r.fetchKey(call.Partition, call.Hash, call.Key)
		st.mu.Lock()
	}
	if s := serve(call.Partition, call.Epoch, len(call.Key)); s != message.OK {
		st.mu.Unlock()
		call.Reply.Status = s
		call.Completion.Done(call)
		return
	}
	acc, readable, known := state{}, true, true
	if !absent {
		acc, readable, known = r.accepted(st, call, true)
	}
	switch {
	case !known:
		call.Reply.Status = message.Busy
	case r.purged(call, b):
		r.nack(call, r.PurgeFence(call.Partition))
	case !readable && b.Less(r.promised(call.Partition, call.Hash, call.Epoch)): // what is damaged may be newer
		r.nack(call, r.promised(call.Partition, call.Hash, call.Epoch))
	case readable && !acc.ballot.Less(b): // staged, perhaps: then it is durable before whatever is put later
	case !r.opts.Fence.Staged(b.Stamp.Ticks()):
		call.Reply.Status = message.Busy
	default:
		r.take(st, call, b, b, acc, readable)
		return
	}
	st.mu.Unlock()
	call.Completion.Done(call)
}
