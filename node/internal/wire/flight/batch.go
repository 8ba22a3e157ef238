package flight

import (
	"cmp"
	"encoding/binary"
	"math/bits"
	"math/rand/v2"
	"slices"
	"time"
)

// A batch ID fills the upper 40 bits of a span ID. The spans of forwarded mutations begin with it, so that the nodes
// which run them can group them too.
const batchMask = 1<<64 - 1<<24

// NewBatchID returns an ID for Flight.BatchID. It is never 0.
func NewBatchID() uint64 { return rand.Uint64()&batchMask | 1<<24 } //nolint:gosec // names, not secrets

// SpanIn returns the ID of a batch's nth span.
func SpanIn(batch uint64, n uint32) uint64 { return batch | uint64(n)&^batchMask }

// BatchID is that of a context whose span came from SpanIn.
func (c *Context) BatchID() uint64 { return binary.LittleEndian.Uint64(c[16:]) & batchMask }

// MaxExamples is how many flights of one batch are remembered in each class.
const MaxExamples = 3

// Batch is what a Recorder remembers of the flights that were sent together.
type Batch struct {
	// Examples are its most telling flights, in that order: see offer. There is at least one.
	Examples []*Flight
	// Recorded counts all its flights.
	Recorded int

	serial uint64 // orders batches by their first flight
}

// offer makes f an example if it is among those with the most classes, and then with the latest answer. The flights of
// a batch take equally long, and the one that waited longest for a replica is the cause.
func (b *Batch) offer(f *Flight) {
	if slices.Contains(b.Examples, f) {
		return
	}
	b.Examples = append(b.Examples, f)
	slices.SortStableFunc(b.Examples, func(x, y *Flight) int {
		byClasses := bits.OnesCount8(uint8(y.Class)) - bits.OnesCount8(uint8(x.Class))
		return cmp.Or(byClasses, cmp.Compare(y.waited(), x.waited()))
	})
	b.Examples = slices.Delete(b.Examples, min(len(b.Examples), MaxExamples), len(b.Examples))
}

// waited is when the last answer came.
func (f *Flight) waited() (last time.Duration) {
	for i := range f.Steps {
		last = max(last, f.Steps[i].At)
	}
	return last
}

// history is a ring of batches.
type history struct {
	batches []*Batch
	next    int // the oldest, once the ring is full
	byID    map[uint64]*Batch
}

func (h *history) add(f *Flight, serial uint64, keep int) {
	if b := h.byID[f.BatchID]; b != nil {
		b.Recorded++
		b.offer(f)
		return
	}
	b := &Batch{Examples: []*Flight{f}, Recorded: 1, serial: serial}
	if len(h.batches) < keep {
		h.batches = append(h.batches, b)
	} else {
		delete(h.byID, h.batches[h.next].Examples[0].BatchID)
		h.batches[h.next], h.next = b, (h.next+1)%keep
	}
	if f.BatchID != 0 {
		if h.byID == nil {
			h.byID = map[uint64]*Batch{}
		}
		h.byID[f.BatchID] = b
	}
}

// recent returns copies of at most limit batches, the newest first.
func (h *history) recent(limit int) (all []Batch) {
	n := len(h.batches)
	for k := range min(limit, n) {
		b := *h.batches[(h.next+n-1-k)%n]
		b.Examples = slices.Clone(b.Examples)
		all = append(all, b)
	}
	return all
}

func (r *Recorder) remember(f *Flight) {
	from, keep := r.origin(f.Internal), r.o.Keep
	if f.Internal {
		keep = (keep + 3) / 4
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.serial++
	for i := range classes {
		if f.Class&(1<<i) != 0 {
			r.kept[i].Add(1)
			from.histories[i].add(f, r.serial, keep)
		}
	}
}

// Batches returns at most limit batches that are of any class in c, the newest first: either those of clients or the
// internal ones.
func (r *Recorder) Batches(c Class, internal bool, limit int) (all []Batch) {
	if r == nil {
		return nil
	}
	index := map[uint64]int{}
	for i := range classes {
		if c&(1<<i) == 0 {
			continue
		}
		r.mu.Lock()
		recent := r.origin(internal).histories[i].recent(limit)
		r.mu.Unlock()
		for _, b := range recent {
			id := b.Examples[0].BatchID
			if k, ok := index[id]; ok && id != 0 {
				all[k].Recorded = max(all[k].Recorded, b.Recorded)
				for _, f := range b.Examples {
					all[k].offer(f)
				}
			} else {
				index[id], all = len(all), append(all, b)
			}
		}
	}
	slices.SortFunc(all, newerFirst)
	return all[:max(0, min(limit, len(all)))]
}

func newerFirst(a, b Batch) int { return cmp.Compare(b.serial, a.serial) }

// Recent returns at most limit flights of a class, those of the newest batch first.
func (r *Recorder) Recent(c Class, limit int) (recent []*Flight) {
	batches := append(r.Batches(c, false, limit), r.Batches(c, true, limit)...)
	slices.SortFunc(batches, newerFirst)
	for _, b := range batches {
		recent = append(recent, b.Examples...)
	}
	return recent[:max(0, min(limit, len(recent)))]
}

// Each calls fn with the flights that are remembered, in no order, those of several classes more than once.
func (r *Recorder) Each(fn func(*Flight)) {
	if r == nil {
		return
	}
	for i := range classes {
		for _, f := range r.Recent(1<<i, 2*MaxExamples*r.o.Keep) {
			fn(f)
		}
	}
}
