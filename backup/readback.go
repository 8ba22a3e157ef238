package backup

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"gocloud.dev/blob"
	"golang.org/x/time/rate"
)

// noteTimeout bounds the writes that publish the result of a read-back whose time is over.
const noteTimeout = time.Second

// readNote is the content of snapshots/<id>/read/<node>-<time>: packs that a node has read back and found intact.
type readNote struct {
	Format int       `json:"format"`
	At     time.Time `json:"at"`
	// Packs holds the first eight bytes of each ID.
	Packs []uint64 `json:"packs"`
}

func notesDir(snapshot string) string { return snapshotsDir + snapshot + "/read/" }

func (id PackID) prefix() uint64 { return binary.BigEndian.Uint64(id[:]) }

// RepairName names a snapshot that replaces the damaged packs of a hibernation's snapshot. Attempts count from 1.
func RepairName(snapshot string, attempt int) string {
	return snapshot + "-repair" + strconv.Itoa(attempt)
}

// ReadBackOptions configure ReadBack.
type ReadBackOptions struct {
	Node string
	// ScrubPeriod is that of the cluster's ordinary snapshots. It tells when they last read a pack.
	ScrubPeriod time.Duration
	// Own selects the partitions whose packs this node reads first. Other nodes begin with the rest.
	Own func(partition int) bool
}

// ReadBackResult counts packs, and the bytes that were read.
type ReadBackResult struct {
	Read, Unread, Damaged int
	Bytes                 int64
}

// ReadBack reads the packs that m shares with its parent, least recently verified first, until ctx ends. The others
// were read when they were uploaded. It marks damaged packs, so that the next snapshot uploads their records again.
// It skips packs that any node has already read back for m. The result is valid even with an error.
func ReadBack(ctx context.Context, b *Bucket, m *Manifest, o ReadBackOptions) (ReadBackResult, error) {
	r := &readBack{bucket: b, manifest: m, o: o, known: map[string]bool{}, intact: map[uint64]time.Time{}}
	r.polls.Interval, r.polling = time.Second, make(chan struct{}, 1)
	own, others, err := r.plan(ctx)
	for _, share := range [][]Pack{own, others} {
		if err == nil {
			err = sideBySide(ctx, len(share), func(ctx context.Context, i int) error { return r.check(ctx, share[i]) })
			err = errors.Join(err, r.publish(ctx))
		}
	}
	for _, p := range slices.Concat(own, others) {
		if r.intact[p.ID.prefix()].IsZero() && !r.damaged[p.ID] {
			r.done.Unread++
		}
	}
	r.done.Damaged = len(r.damaged)
	return r.done, err
}

type readBack struct {
	bucket   *Bucket
	manifest *Manifest
	o        ReadBackOptions
	polls    rate.Sometimes
	polling  chan struct{}   // full during a poll; waiting for the mutex of polls would stop a simulation's time
	known    map[string]bool // notes that were read

	mu      sync.Mutex
	intact  map[uint64]time.Time // read back for this snapshot, by any node
	damaged map[PackID]bool
	fresh   []uint64 // read by this node, and in no note yet
	done    ReadBackResult
}

// plan returns the packs to read, in order, and notes those that are missing or already marked.
func (r *readBack) plan(ctx context.Context) (own, others []Pack, err error) {
	b, m := r.bucket, r.manifest
	if m.Parent == "" {
		return nil, nil, nil
	}
	sizes := m.Packs()
	reused := sizes
	if parent, err := Open(ctx, b, m.Parent); err == nil {
		reused = parent.Packs()
	}
	marked, err := markedDamaged(ctx, b)
	if err != nil {
		return nil, nil, err
	}
	verified := map[PackID]time.Time{}
	err = list(ctx, b, packsDir, false, func(o *blob.ListObject) error {
		if id, ok := packOf(o.Key); ok && sizes[id] == o.Size {
			verified[id] = o.ModTime
		}
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	r.damaged = map[PackID]bool{}
	seen := map[PackID]bool{}
	for _, e := range m.Entries {
		for _, p := range e.Packs {
			_, present := verified[p.ID]
			_, old := reused[p.ID]
			switch {
			case seen[p.ID]:
			case !present || marked[p.ID]:
				r.damaged[p.ID] = true
			case old && r.o.Own(e.Partition):
				own = append(own, p)
			case old:
				others = append(others, p)
			}
			seen[p.ID] = true
		}
	}
	if max(len(own), len(others)) > readers { // otherwise all are read at once
		r.addLaterReads(ctx, verified)
	}
	for _, share := range [][]Pack{own, others} {
		slices.SortStableFunc(share, func(x, y Pack) int { return verified[x.ID].Compare(verified[y.ID]) })
	}
	return own, others, nil
}

// addLaterReads moves each pack's time from its upload to its last scrub or read-back, as far as the bucket tells.
func (r *readBack) addLaterReads(ctx context.Context, verified map[PackID]time.Time) {
	noted := map[uint64]time.Time{}
	ancestor := r.manifest.Parent
	for i := 0; i < maxUrgentAncestors && ancestor != ""; i++ {
		var begin Begin
		if document(ctx, r.bucket, beginKey(ancestor), &begin) != nil {
			break
		}
		if begin.Urgent {
			r.readNotes(ctx, ancestor, noted)
		}
		ancestor = begin.Parent
	}
	period := r.o.ScrubPeriod
	until := scrubbedUntil(ctx, Options{Bucket: r.bucket, ScrubPeriod: period}, r.manifest.Begin)
	for id, uploaded := range verified {
		times := []time.Time{uploaded, noted[id.prefix()]}
		if period > 0 {
			times = append(times, lastDue(id, period, until))
		}
		verified[id] = slices.MaxFunc(times, time.Time.Compare)
	}
}

// readNotes adds a snapshot's new notes to at. A note that cannot be read only costs time.
func (r *readBack) readNotes(ctx context.Context, snapshot string, at map[uint64]time.Time) {
	_ = list(ctx, r.bucket, notesDir(snapshot), false, func(o *blob.ListObject) error {
		var note readNote
		if r.known[o.Key] || document(ctx, r.bucket, o.Key, &note) != nil {
			return nil
		}
		r.known[o.Key] = true
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, prefix := range note.Packs {
			if note.At.After(at[prefix]) {
				at[prefix] = note.At
			}
		}
		return nil
	})
}

// check reads one pack. A pack that the bucket does not deliver stays unread, and does not hold up the others.
func (r *readBack) check(ctx context.Context, p Pack) error {
	r.polling <- struct{}{}
	r.polls.Do(func() { r.readNotes(ctx, r.manifest.Snapshot, r.intact) })
	<-r.polling
	r.mu.Lock()
	done := !r.intact[p.ID.prefix()].IsZero()
	r.mu.Unlock()
	if done {
		return nil
	}
	err := checkPack(ctx, r.bucket, p.ID)
	if unread(err) {
		return nil
	}
	r.mu.Lock()
	r.done.Read, r.done.Bytes = r.done.Read+1, r.done.Bytes+p.Size
	if err == nil {
		r.intact[p.ID.prefix()], r.fresh = time.Now(), append(r.fresh, p.ID.prefix())
	} else {
		r.damaged[p.ID] = true
	}
	r.mu.Unlock()
	if err == nil {
		return nil
	}
	ctx, cancel := outlast(ctx)
	defer cancel()
	return markDamaged(ctx, r.bucket, p.ID)
}

func (r *readBack) publish(ctx context.Context) error {
	if len(r.fresh) == 0 {
		return nil
	}
	ctx, cancel := outlast(ctx)
	defer cancel()
	note := readNote{Format: Format, At: r.bucket.Now(), Packs: r.fresh}
	r.fresh = nil
	name := r.o.Node + "-" + strconv.FormatInt(note.At.UnixNano(), 36) + "-" + strconv.Itoa(r.done.Read)
	return putDocument(ctx, r.bucket, notesDir(r.manifest.Snapshot)+name, note, false)
}

// outlast returns a context that ends noteTimeout after ctx.
func outlast(ctx context.Context) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(noteTimeout, cancel) })
	return longer, func() { stop(); cancel() }
}
