package replica

import (
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

// A dead record may be purged only if the newest snapshot holds it in that state. Its stamp proves that, unless it
// reached this replica late: the snapshot may then have been read from here in between. This file keeps track of such
// arrivals (../repair/DESIGN.md, "Late arrivals").

const (
	// lateAfter is the age from which a record counts as a late arrival. A snapshot allows a purge only if its cut is
	// MaxLead after the record's stamp; the rest of that is for clock skew.
	lateAfter = MaxLead / 2
	// slowCommit is the duration from which a write counts as a late arrival because snapshots could not see it.
	slowCommit = time.Second
	// arrivalLease is how far ahead arrivals are recorded, so that one write to the journal covers many.
	arrivalLease = 5 * time.Second

	arrivalsName = "arrivals"
)

func partitionArrivalsName(p ring.Partition) string { return fmt.Sprintf("%s/%d", arrivalsName, p) }

// batch stands for late arrivals with stamps from oldest on, which came before until (Unix nanoseconds). The zero
// value is empty.
type batch struct {
	oldest record.Stamp
	until  int64
}

// holdsBack reports whether a record with stamp s may have arrived in b, after the horizon.
func (b batch) holdsBack(s record.Stamp, horizon int64) bool {
	return b.until > horizon && s >= b.oldest
}

// batches are a partition's late arrivals. New ones join open. Nothing joins closed, so a snapshot covers it sooner or
// later however many follow. It is then folded into covered, which matters again if that snapshot is lost.
type batches struct{ covered, closed, open batch }

func (b *batches) all() [3]*batch { return [3]*batch{&b.covered, &b.closed, &b.open} }

// arrivals is what a replica knows of late arrivals.
type arrivals struct {
	parts []atomic.Pointer[batches] // never nil; the values are immutable

	mu     sync.Mutex // held to replace a value, so that the journal gets them in order
	stored bool       // ResumeArrivals was called
}

func newArrivals(partitions int) *arrivals {
	a, none := &arrivals{parts: make([]atomic.Pointer[batches], partitions)}, &batches{}
	for p := range a.parts {
		a.parts[p].Store(none)
	}
	return a
}

// writtenAt is the stamp of the proposal that made a record. Its ballot alone may have been promised long before.
func writtenAt(enc []byte) record.Stamp {
	return max(record.PeekBallot(enc).Stamp, record.PeekVersion(enc))
}

// ResumeArrivals keeps the record of late arrivals in the journal. Without it, a replica confirms no purge until a
// snapshot has begun after its start. current identifies this run, and previous the one before it; zero means
// unknown. The call must precede all messages.
func (r *Replica) ResumeArrivals(previous, current uint64) error {
	if r.opts.PurgeAge == nil {
		return nil
	}
	head, err := r.opts.Journal.Meta(arrivalsName)
	if err != nil && !isCorrupt(err) {
		return fmt.Errorf("replica: read late arrivals: %w", err)
	}
	now := max(r.opts.Wall().UnixNano(), r.opts.Clock().UnixNano()) // Wall may still be that of the previous run
	since := now                                                    // the journal knows of all arrivals after this
	if len(head) == 16 && previous != 0 && binary.BigEndian.Uint64(head) == previous {
		since = min(now, int64(binary.BigEndian.Uint64(head[8:])))
	}
	a := r.purges.arrivals
	for p := range ring.Partition(len(a.parts)) {
		enc, err := r.opts.Journal.Meta(partitionArrivalsName(p))
		if err != nil && !isCorrupt(err) {
			return fmt.Errorf("replica: read late arrivals of partition %d: %w", p, err)
		}
		b, ok := decodeBatches(enc, now)
		if !ok || err != nil {
			b.covered.until = now
		}
		a.parts[p].Store(b)
		r.purges.late[p].Store(since)
	}
	a.stored = true
	// If this is refused, the next run starts afresh.
	r.stageMeta(arrivalsName, binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, current), uint64(since)))
	return nil
}

func (b *batches) encode() (enc []byte) {
	for _, x := range b.all() {
		enc = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(enc, uint64(x.oldest)), uint64(x.until))
	}
	return enc
}

// decodeBatches reads what an earlier run stored. Whatever its clock said, its arrivals came before now.
func decodeBatches(enc []byte, now int64) (b *batches, ok bool) {
	b = &batches{}
	if len(enc) != 16*len(b.all()) {
		return b, enc == nil
	}
	for i, x := range b.all() {
		x.oldest = record.Stamp(binary.BigEndian.Uint64(enc[16*i:]))
		x.until = min(now, int64(binary.BigEndian.Uint64(enc[16*i+8:])))
	}
	return b, true
}

// stageMeta reports whether a named value is in the log, ahead of every later write.
func (r *Replica) stageMeta(name string, value []byte) bool {
	var refused atomic.Bool
	r.opts.Journal.PutMeta(name, value, committed(func(err error) { refused.Store(err != nil) }))
	return !refused.Load()
}

// admitMortal is called before a tombstone or a value with an expiry is staged. If it returns false, the store is too
// busy to record a late arrival, and the write must be refused.
func (r *Replica) admitMortal(p ring.Partition, enc []byte) bool {
	if r.opts.PurgeAge == nil {
		return true
	}
	now, s := r.opts.Wall(), writtenAt(enc)
	return now.Sub(s.Time()) <= lateAfter || r.noteArrival(p, s, now)
}

// noteSlowCommit is called when a write at ballot b has become visible after slowCommit or more.
func (r *Replica) noteSlowCommit(p ring.Partition, b record.Ballot) {
	if r.opts.PurgeAge == nil {
		return
	}
	if now := r.opts.Wall(); !r.noteArrival(p, b.Stamp, now) {
		r.purges.late[p].Store(now.UnixNano())
	}
}

// noteArrival adds a record with stamp s to the open batch, and reports whether it could.
func (r *Replica) noteArrival(p ring.Partition, s record.Stamp, now time.Time) bool {
	a := r.purges.arrivals
	if a.parts[p].Load().open.holdsBack(s, now.UnixNano()) {
		return true
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	b := *a.parts[p].Load()
	if b.open.until == 0 || s < b.open.oldest {
		// A little older than needed, or records that arrive newest first would each cost a write.
		slack := (max(record.Ticks(now), s.Ticks()) - s.Ticks()) / 8
		b.open.oldest = record.NewStamp(s.Ticks()-min(slack, s.Ticks()), 0)
	}
	b.open.until = max(b.open.until, now.Add(arrivalLease).UnixNano())
	if a.stored && !r.stageMeta(partitionArrivalsName(p), b.encode()) {
		return false
	}
	a.parts[p].Store(&b)
	return true
}

// coverage tells which of a partition's dead records the newest snapshot holds as they are.
type coverage struct {
	none    bool
	horizon int64 // the snapshot holds what arrived before this
	late    *atomic.Pointer[batches]
}

// covers reports whether the snapshot holds a stored record. The caller has locked the record's stripe.
func (c coverage) covers(enc []byte) bool {
	if c.late == nil {
		return !c.none
	}
	b, s := c.late.Load(), writtenAt(enc)
	return !b.covered.holdsBack(s, c.horizon) && !b.closed.holdsBack(s, c.horizon) && !b.open.holdsBack(s, c.horizon)
}

// coverageOf returns the coverage of p, and closes its open batch if the snapshot covers the closed one.
func (r *Replica) coverageOf(p ring.Partition) coverage {
	if r.opts.PurgeAge == nil {
		return coverage{}
	}
	age := r.opts.PurgeAge()
	horizon := r.opts.Wall().Add(-age).UnixNano()
	if age < 0 || r.purges.late[p].Load() > horizon {
		return coverage{none: true}
	}
	a := r.purges.arrivals
	a.mu.Lock()
	defer a.mu.Unlock()
	// The journal needs no write: its batches hold back at least as much.
	if b := a.parts[p].Load(); b.open.until != 0 && b.closed.until <= horizon {
		a.parts[p].Store(&batches{covered: batch{until: max(b.covered.until, b.closed.until)}, closed: b.open})
	}
	return coverage{horizon: horizon, late: &a.parts[p]}
}
