package store

import (
	"bytes"
	"slices"

	"kai/node/internal/base/ring"
)

// overlayOf returns the newest entries of p's records behind after in the overlay, in the order of keys,
// purges among them. They alias chunks, and are good until release.
func (s *Store) overlayOf(p ring.Partition, after []byte) (rows []Row, release func()) {
	return s.viewOverlay(p, after, nil)
}

// viewOverlay is overlayOf as of one position of the log, at which it begins check, unless that is nil.
func (s *Store) viewOverlay(p ring.Partition, after []byte, check *check) (rows []Row, release func()) {
	s.liveMu.Lock()
	chunks, at, end := slices.Clone(s.live), s.applying, ref(0)
	for _, c := range chunks {
		c.hold()
		at, end = c.end, refOf(c, 0)+ref(min(c.published.Load(), 1<<offsetBits))
	}
	if check != nil {
		check.begin(after, at)
	}
	s.liveMu.Unlock()
	take := func(e entry, r ref) {
		if r < end && e.kind.ofRecord() && e.p == p && bytes.Compare(e.key, after) > 0 {
			rows = append(rows, Row{Key: e.key, Value: e.rowValue(), Delete: e.kind == kindPurge})
		}
	}
	for i, c := range chunks {
		lag := 0
		if i == len(chunks)-1 { // which grows
			lag = directoryLag
		}
		d := c.directory(lag)
		for _, off := range d.of(p) {
			e, _ := entryAt(c.buf[uint32(off):])
			take(e, refOf(c, int(uint32(off))))
		}
		c.each(d.upto, take)
	}
	return inOrder(rows, joinEarlier), func() {
		for _, c := range chunks {
			c.release()
		}
	}
}

// inOrder returns the newest of each key's rows, in the order of keys; rows come in the order of the log. It calls
// join with the earlier rows of a key, the latest first.
func inOrder(rows []Row, join func(newest *Row, earlier Row)) []Row {
	// Sorting moves these, which are smaller than rows.
	type place struct {
		key []byte
		at  int
	}
	places := make([]place, len(rows))
	for i, r := range rows {
		places[i] = place{r.Key, i}
	}
	slices.SortFunc(places, func(a, b place) int {
		if c := bytes.Compare(a.key, b.key); c != 0 {
			return c
		}
		return b.at - a.at // the newest comes first, and stays
	})
	sorted := make([]Row, 0, len(rows))
	for i, p := range places {
		if i == 0 || !bytes.Equal(p.key, places[i-1].key) {
			sorted = append(sorted, rows[p.at])
		} else {
			join(&sorted[len(sorted)-1], rows[p.at])
		}
	}
	return sorted
}

// directory is the records and purges of a chunk by partition. The first scan builds it.
type directory struct {
	upto   int      // entries from this offset on are not in it
	places []uint64 // partition in the high half, offset in the low, sorted
}

// directoryLag is how many bytes of entries the directory of a chunk that grows may lack: each scan looks at those.
const directoryLag = 32 << 10

// of is the places of p, in the order of the log.
func (d *directory) of(p ring.Partition) []uint64 {
	from, _ := slices.BinarySearch(d.places, uint64(p)<<32)
	to, _ := slices.BinarySearch(d.places, (uint64(p)+1)<<32)
	return d.places[from:to]
}

// directory lacks at most lag bytes of entries.
func (c *chunk) directory(lag int) *directory {
	d, end := c.dir.Load(), int(c.published.Load())
	if d == nil {
		d = &directory{}
	}
	if end-d.upto <= lag {
		return d
	}
	next := &directory{upto: end, places: slices.Clone(d.places)}
	c.each(d.upto, func(e entry, r ref) {
		if r.offset() < end && e.kind.ofRecord() {
			next.places = append(next.places, uint64(e.p)<<32|uint64(r.offset()))
		}
	})
	slices.Sort(next.places)
	c.dir.Store(next)
	return next
}
