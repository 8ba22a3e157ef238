package replica

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

// Journal keeps small named values durably, in the same order as the records of Storage.
type Journal interface {
	// Meta returns nil for a name never written.
	Meta(name string) ([]byte, error)
	// PutMeta stages a value; see Storage.Put for done.
	PutMeta(name string, value []byte, done interface{ Committed(error) })
}

const (
	fenceName = "fence"
	// reserveAhead is how far above the clock a reservation reaches: one write covers that long.
	reserveAhead = 2 * time.Second
	// reserveMargin is how long before its end a reservation is renewed, so that nobody waits.
	reserveMargin = time.Second
	// reserveStep is reserved above a stamp that is itself ahead of the clock. It is small, so that
	// a node restarted over and over does not drive the hybrid time away from the clock.
	reserveStep = 50 * time.Millisecond
)

// MaxLead is how far ahead of a node's clock a ballot may be: beyond it the replica answers
// ClockReject, and a coordinator does not follow.
const MaxLead = 10 * time.Second

// follows reports whether t is no further ahead than may be: of the clock, or, if known is itself further ahead, of that. Only a clock that was set back
// leaves stamps there (the second more is for those that just passed); whoever holds them is to go on from them.
func follows(now time.Time, known, t uint64) bool {
	limit := record.Ticks(now.Add(MaxLead))
	return t <= limit || known > limit+ticksOf(time.Second) && t <= known+ticksOf(MaxLead)
}

// Fence is the node's durable upper bound of every promise it gave and of every stamp it issued.
// Promises and the clock live in memory; after a restart every promise is taken to be the fence,
// and stamps start above it. One bound serves all partitions: a promise is (epoch, stamp), the
// epoch of a partition is durable by itself, so the bound of the stamp is enough.
type Fence struct {
	journal Journal
	now     func() time.Time
	boot    uint64 // ticks found on disk at start
	durable atomic.Uint64
	seen    atomic.Uint64  // the highest ticks observed that were ahead of the clock
	lasts   [clocks]newest // a partition's by its number

	era      atomic.Uint32 // durable; see era.go
	eraLimit atomic.Uint32 // see Replica.LimitEra
	raising  chan struct{} // held while a later era is stored

	mu        sync.Mutex
	staged    uint64
	stagedEra uint32
	waiting   []fenceWaiter
	changed   chan struct{} // closed when a reservation has ended; nil if nobody waits for that
	err       error
}

// clocks is how many hybrid times a node has. Ballots and versions of different partitions never meet, so each partition may have its own; with one for
// all, a node that writes more than 125,000 stamps a second would leave the clock behind, until its replicas, and it itself, refuse its ballots.
const clocks = 256

// newest is the ticks of the newest stamp issued, on a cache line of its own.
type newest struct {
	atomic.Uint64
	_ [56]byte
}

type fenceWaiter struct {
	ticks uint64
	fn    func(error)
}

// OpenFence reads the fence that the previous run of this data directory left.
func OpenFence(j Journal, now func() time.Time) (*Fence, error) {
	v, err := j.Meta(fenceName)
	if err != nil {
		return nil, fmt.Errorf("replica: read fence: %w", err)
	}
	f := &Fence{journal: j, now: now, raising: make(chan struct{}, 1)}
	if v != nil {
		if len(v) != 8 && (len(v) < 12 || len(v) > 14) {
			return nil, fmt.Errorf("replica: fence of %d bytes on disk, want 8 or 12 to 14: %w; the data directory "+
				"has a later format, so use the build that wrote it", len(v), record.ErrCorrupt)
		}
		f.boot = binary.LittleEndian.Uint64(v)
	}
	f.eraLimit.Store(math.MaxUint32)
	if len(v) >= 12 {
		f.stagedEra = binary.LittleEndian.Uint32(v[8:])
		f.era.Store(f.stagedEra)
	}
	f.durable.Store(f.boot)
	f.staged = f.boot
	for i := range f.lasts {
		f.lasts[i].Store(f.boot)
	}
	return f, nil
}

// Boot is the bound found at start, in ticks: every promise of earlier runs is at most this.
func (f *Fence) Boot() uint64 { return f.boot }

// Reserved returns the time of the durable fence, or the zero time if there is none yet.
func (f *Fence) Reserved() time.Time {
	if ticks := f.durable.Load(); ticks != 0 {
		return record.NewStamp(ticks, 0).Time()
	}
	return time.Time{}
}

// Horizon returns the current time, or the time of the latest stamp that this node may have seen if that is later.
func (f *Fence) Horizon() time.Time {
	return record.NewStamp(max(f.durable.Load(), record.Ticks(f.now())), 0).Time()
}

// Covers reports whether ticks lie under the durable fence, and renews the reservation early
// enough that it nearly always does.
func (f *Fence) Covers(ticks uint64) bool {
	d := f.durable.Load()
	if ticks+ticksOf(reserveMargin) <= d {
		return true // of a stamp of now, the usual case; and the clock need not be read
	}
	if ticks+ticksOf(reserveStep/2) > d || record.Ticks(f.now().Add(reserveMargin)) > d {
		f.mu.Lock()
		f.raise(ticks)
		f.mu.Unlock()
	}
	return ticks <= d
}

// Staged reports whether a reservation that covers ticks is at least on its way, ahead of anything
// put into the store from now on.
func (f *Fence) Staged(ticks uint64) bool {
	if f.Covers(ticks) {
		return true
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.staged >= ticks
}

// When calls fn once ticks lie under the durable fence, perhaps at once, or with the store's error.
func (f *Fence) When(ticks uint64, fn func(error)) {
	if f.Covers(ticks) {
		fn(nil)
		return
	}
	f.mu.Lock()
	if ticks <= f.durable.Load() {
		f.mu.Unlock()
		fn(nil)
		return
	}
	f.raise(ticks)
	if ticks <= f.durable.Load() { // a store that answered within PutMeta: nobody would wake fn
		f.mu.Unlock()
		fn(nil)
		return
	}
	if f.staged < ticks {
		err := f.err
		f.mu.Unlock()
		if err == nil {
			err = errNoStamp
		}
		fn(err)
		return
	}
	f.waiting = append(f.waiting, fenceWaiter{ticks, fn})
	f.mu.Unlock()
}

// raise stages a higher reservation when ticks is near the end of the staged one. f.mu is held; the
// store may refuse at once, on this goroutine, so the callback takes no lock (see reservation).
func (f *Fence) raise(ticks uint64) {
	now := f.now()
	if max(ticks+ticksOf(reserveStep/2), record.Ticks(now.Add(reserveMargin))) <= f.staged {
		return
	}
	want := max(record.Ticks(now.Add(reserveAhead)), ticks+ticksOf(reserveStep))
	r := &reservation{f: f, ticks: want}
	f.journal.PutMeta(fenceName, f.encode(want), r)
	if r.state.CompareAndSwap(0, resStaged) {
		f.staged = want
		return
	}
	// Answered before PutMeta returned: refused, or a store that commits at once.
	if f.err = r.err; r.err == nil {
		f.staged = want
		f.durable.Store(max(f.durable.Load(), want))
	}
}

const (
	resStaged   = 1
	resAnswered = 2
)

// reservation is one write of the fence on its way.
type reservation struct {
	f     *Fence
	ticks uint64
	state atomic.Int32
	err   error
}

// Committed implements the store's callback.
func (r *reservation) Committed(err error) {
	r.err = err
	if r.state.CompareAndSwap(0, resAnswered) {
		return // raise is still holding the lock and will look
	}
	f := r.f
	f.mu.Lock()
	f.err = err
	if err == nil {
		f.durable.Store(max(f.durable.Load(), r.ticks))
	} else if f.staged == r.ticks {
		f.staged = f.durable.Load()
	}
	var ready []fenceWaiter
	keep := f.waiting[:0]
	for _, w := range f.waiting {
		if w.ticks <= r.ticks {
			ready = append(ready, w)
		} else {
			keep = append(keep, w)
		}
	}
	f.waiting = keep
	if f.changed != nil {
		close(f.changed)
		f.changed = nil
	}
	f.mu.Unlock()
	for _, w := range ready {
		w.fn(err)
	}
}

// errNoStamp reports that no stamp can be issued because the fence cannot be raised.
var errNoStamp = errors.New("replica: cannot persist clock upper bound")

// maxStampWait is how long Next waits for a reservation, so that a write can go to another coordinator if the disk
// hangs. The reservation stays on its way, and a write that no other coordinator takes asks again until its deadline.
const maxStampWait = 200 * time.Millisecond

// Next issues a stamp above every stamp issued or observed before for p, on slot. It blocks only when
// the reservation ran out, until the next one is durable, for maxStampWait at most.
func (f *Fence) Next(p ring.Partition, slot uint16) (record.Stamp, error) {
	t := f.tick(p)
	if !f.Covers(t) {
		if err := f.await(t); err != nil {
			return 0, fmt.Errorf("%w: %w", errNoStamp, err)
		}
	}
	return record.NewStamp(t, slot), nil
}

// await returns when ticks lie under the durable fence, or will not in time.
func (f *Fence) await(ticks uint64) error {
	timer := time.NewTimer(maxStampWait)
	defer timer.Stop()
	for {
		f.mu.Lock()
		f.raise(ticks)
		durable, staged, err := f.durable.Load(), f.staged, f.err
		if f.changed == nil {
			f.changed = make(chan struct{})
		}
		changed := f.changed
		f.mu.Unlock()
		switch {
		case ticks <= durable:
			return nil
		case staged < ticks:
			return cmp.Or(err, errNoStamp)
		}
		select {
		case <-changed:
		case <-timer.C:
			return errSlow
		}
	}
}

var errSlow = errors.New("disk write timed out")

// TryNext is Next, or false where that would block.
func (f *Fence) TryNext(p ring.Partition, slot uint16) (record.Stamp, bool) {
	t := f.tick(p)
	return record.NewStamp(t, slot), f.Covers(t)
}

// tick moves the hybrid time of p on.
func (f *Fence) tick(p ring.Partition) uint64 {
	floor := max(record.Ticks(f.now()), f.seen.Load()+1)
	newest := &f.lasts[p%clocks]
	for {
		last := newest.Load()
		t := max(floor, last+1)
		if newest.CompareAndSwap(last, t) {
			return t
		}
	}
}

// Observe moves the hybrid time up to s, unless s is too far ahead of the clock to be followed: then it returns false. All partitions' hybrid times follow
// what one of them has seen: a replica that restarted refuses what lies below its fence for all of them alike.
func (f *Fence) Observe(p ring.Partition, s record.Stamp) bool {
	t, newest := s.Ticks(), &f.lasts[p%clocks]
	last := newest.Load()
	if t <= last || t <= f.seen.Load() {
		return true
	}
	switch now := f.now(); {
	case t < record.Ticks(now): // a stamp of the present tick might not be higher
	case follows(now, 0, t):
		raiseTo(&f.seen, t)
	case follows(now, max(last, f.durable.Load()), t):
		// Clocks were set back. Only p goes on from there: members of other partitions may hold nothing that is as far ahead.
		raiseTo(&newest.Uint64, t)
	default:
		return false
	}
	return true
}

func raiseTo(a *atomic.Uint64, t uint64) {
	for {
		old := a.Load()
		if t <= old || a.CompareAndSwap(old, t) {
			return
		}
	}
}

func ticksOf(d time.Duration) uint64 { return uint64(d / record.Unit) }
