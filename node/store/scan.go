package store

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"kai/node/record"
	"kai/node/ring"
)

// Scan calls fn with the records of partition p whose keys are greater than after, all if that is
// empty, in the order of keys, those not yet in the table included. All that was committed before Scan began is there; of what is committed before fn is
// first called, some may be, and nothing of what is later. The slices are valid until fn returns. It ends with fn's first error, or with one that
// wraps record.ErrCorrupt at a damaged record, and record.Damaged if its key is known.
func (s *Store) Scan(p ring.Partition, after []byte, fn func(key, enc []byte) error) error {
	return s.ScanWhere(p, after, nil, fn)
}

// visitor receives a verified record, or its head and the pointer to all of it.
type visitor func(key, head []byte, rest *pointer) error

// scan is Scan without reading blob files.
func (s *Store) scan(p ring.Partition, after []byte, fn visitor) error {
	// Overlay first, table second: what moves from the one to the other in between is seen twice,
	// not missed. Which of the two is newer does not matter: both were current during the scan.
	fresh, release := s.overlayOf(p, after)
	defer release()
	from := appendTableKey(nil, p, after)
	if len(after) > 0 {
		from = append(from, 0) // the least key behind it
	}
	to := appendTableKey(nil, p+1, nil)
	if p+1 == 0 {
		to = []byte{spaceRecord + 1}
	}
	var rest pointer
	err := s.table.Scan(from, to, func(tableKey, enc []byte) (err error) {
		key := tableKey[recordPrefixLen:]
		for len(fresh) > 0 && bytes.Compare(fresh[0].Key, key) < 0 {
			if err := fresh[0].tell(fn); err != nil {
				return err
			}
			fresh = fresh[1:]
		}
		if len(fresh) > 0 && bytes.Equal(fresh[0].Key, key) {
			newer := fresh[0]
			if fresh = fresh[1:]; newer.Delete {
				return nil
			}
			enc = newer.Value
		}
		if isPointer(enc) {
			if rest, err = parsePointer(tableKey, enc); err != nil {
				return s.scanFailed(p, key, err)
			}
			return fn(key, rest.head, &rest)
		}
		if err := record.Check(key, enc); err != nil {
			return s.scanFailed(p, key, err)
		}
		return fn(key, enc, nil)
	})
	for _, row := range fresh {
		if err == nil {
			err = row.tell(fn)
		}
	}
	return err
}

// scanFailed is the error for a record that a scan cannot read.
func (s *Store) scanFailed(p ring.Partition, key []byte, err error) error {
	if errors.Is(err, record.ErrCorrupt) {
		s.counts.corrupt(err)
		err = &record.Damaged{Key: slices.Clone(key), Err: err}
	}
	return fmt.Errorf("store: scan partition %d: %w", p, err)
}

// tell calls fn with a row of the overlay, unless it is a removal.
func (r Row) tell(fn visitor) error {
	if r.Delete {
		return nil
	}
	return fn(r.Key, r.Value, nil)
}

// overlayOf returns the newest entries of p's records behind after in the overlay, in the order of keys,
// purges among them. They alias chunks, and are good until release.
func (s *Store) overlayOf(p ring.Partition, after []byte) (rows []Row, release func()) {
	s.liveMu.Lock()
	chunks := slices.Clone(s.live)
	for _, c := range chunks {
		c.hold()
	}
	s.liveMu.Unlock()
	take := func(e entry, _ ref) {
		if e.kind.ofRecord() && e.p == p && bytes.Compare(e.key, after) > 0 {
			rows = append(rows, Row{Key: e.key, Value: e.value, Delete: e.kind == kindPurge})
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
			take(e, 0)
		}
		c.each(d.upto, take)
	}
	return inOrder(rows), func() {
		for _, c := range chunks {
			c.release()
		}
	}
}

// inOrder returns the newest of each key's rows, in the order of keys; rows come in the order of the log.
func inOrder(rows []Row) []Row {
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
	sorted := make([]Row, 0, len(rows)+1) // collect adds one
	for i, p := range places {
		if i == 0 || !bytes.Equal(p.key, places[i-1].key) {
			sorted = append(sorted, rows[p.at])
		}
	}
	return sorted
}

// directory is the records and purges of a chunk by partition. Scans make it when first needed; who never scans never pays.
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
