package backup

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// A snapshot whose parent has at most scrubSmall bytes reads back scrubExtra ahead of schedule on each node, so
	// small data sets heal at once. Of a larger parent, it would only read the same few packs again and again.
	scrubExtra, scrubSmall = 16 << 20, 64 << 20
	// scrubDiscount scales what Options.GiveWay is charged: hashing is cheaper than scanning and compressing.
	scrubDiscount      = 8
	maxUrgentAncestors = 8
)

// scrubber chooses the reused packs that one snapshot reads back.
//
// A pack's ID gives it a fixed time within each period, and it is read by the first snapshot after that time. This
// covers every pack once a period without stored state, whichever node uploads its partition.
type scrubber struct {
	period   time.Duration
	from, to time.Time // the cuts of the parent and of this snapshot
	extra    int64     // bytes left for packs that are not due
	limit    int64     // bytes left for packs that are due
}

func newScrubber(o Options, from, to time.Time, parent map[PackID]int64) scrubber {
	s := scrubber{period: o.ScrubPeriod, from: from, to: to, limit: 1 << 62}
	var bytes int64
	for _, size := range parent {
		bytes += size
	}
	if bytes <= scrubSmall {
		s.extra = scrubExtra
	}
	if down := o.Bucket.Down; down != nil { // a low download limit must not make the snapshot expire
		s.extra, s.limit = min(s.extra, down.rate), down.rate*int64(o.Patience.Seconds())/8
	}
	return s
}

// scrubbedUntil returns the cut of the newest ancestor that is not urgent, starting with parent. An urgent snapshot
// may have skipped the packs that were due.
func scrubbedUntil(ctx context.Context, o Options, parent Begin) time.Time {
	for range maxUrgentAncestors {
		var older Begin
		if o.ScrubPeriod <= 0 || !parent.Urgent || parent.Parent == "" ||
			document(ctx, o.Bucket, beginKey(parent.Parent), &older) != nil || older.Cut.After(parent.Cut) {
			break
		}
		parent = older
	}
	return parent.Cut
}

// lastDue returns the last time up to t at which a pack was due for the scrub.
func lastDue(id PackID, period time.Duration, t time.Time) time.Time {
	phase := time.Duration(id.prefix() % uint64(period))
	return t.Add(phase).Truncate(period).Add(-phase)
}

// selects reports whether to read p, and charges it to the budget if so.
func (s *scrubber) selects(p Pack) bool {
	if s.period <= 0 {
		return false
	}
	budget := &s.extra
	if lastDue(p.ID, s.period, s.to).After(s.from) {
		budget = &s.limit
	}
	if p.Size > *budget {
		return false
	}
	*budget -= p.Size
	return true
}

// reusable reports whether the snapshot may refer to a pack of its parent. It reads a pack at most once.
func (t *snapshotRun) reusable(ctx context.Context, p Pack) bool {
	if t.lost[p.ID] {
		return false
	}
	if _, decided := t.checked[p.ID]; !decided && t.needsRead(p) {
		t.scrub(ctx, t.withNextPacks(p))
	}
	return t.checked[p.ID]
}

// needsRead reports whether a pack must be read before it is reused. It counts as usable until that fails.
func (t *snapshotRun) needsRead(p Pack) bool {
	t.checked[p.ID] = true
	if !t.begin.ReadBack && !t.o.ReadBack && !t.scrubber.selects(p) {
		return false
	}
	if until := t.o.ReadBackUntil; !until.IsZero() && time.Now().After(until) {
		t.done.Unread++
		return false
	}
	return true
}

// withNextPacks adds packs that the next partitions will need read, unless the snapshot is paced.
func (t *snapshotRun) withNextPacks(first Pack) []Pack {
	batch := []Pack{first}
	if t.o.GiveWay != nil || t.o.Bucket.Down != nil {
		return batch
	}
	for _, e := range t.upcoming(t.current) {
		for _, p := range e.Packs {
			if _, decided := t.checked[p.ID]; len(batch) < readers && !decided && !t.lost[p.ID] && t.needsRead(p) {
				batch = append(batch, p)
			}
		}
	}
	return batch
}

// scrub reads packs concurrently, and rejects those that fail.
func (t *snapshotRun) scrub(ctx context.Context, packs []Pack) {
	errs := make([]error, len(packs))
	var reads sync.WaitGroup
	for i, p := range packs {
		for left := p.Size / scrubDiscount; left > 0 && t.o.GiveWay != nil; left -= workSlice {
			t.o.GiveWay(ctx, int(min(left, workSlice)))
		}
		reads.Go(func() { errs[i] = checkPack(ctx, t.o.Bucket, p.ID) })
	}
	reads.Wait()
	for i, p := range packs {
		if !unread(errs[i]) {
			t.done.Scrubbed += p.Size
		}
		t.intact[p.ID] = errs[i] == nil
		if t.checked[p.ID] = errs[i] == nil; errs[i] != nil && ctx.Err() == nil {
			t.reject(ctx, p.ID, errs[i])
		}
	}
}

// reject stops the reuse of a pack that could not be read, and marks it if it is damaged.
func (t *snapshotRun) reject(ctx context.Context, id PackID, err error) {
	if t.checked[id] = false; !unread(err) {
		t.done.Damaged++
		t.lost[id] = true
		err = errors.Join(err, markDamaged(ctx, t.o.Bucket, id))
	}
	t.o.Logger.Warn("cannot read back a pack of the previous snapshot; uploading its records again",
		"snapshot", t.begin.Parent, "error", err)
}
