package store

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/basefile"
	"kai/node/record"
)

// Scan calls fn with the records of partition p whose keys are greater than after, all if that is
// empty, in the order of keys, those not yet in the table included. All that was committed before Scan began is there; of what is committed before fn is
// first called, some may be, and nothing of what is later. The slices are valid until fn returns. It ends with fn's first error, or with one that
// wraps record.ErrCorrupt at a damaged record, and record.Damaged if its key is known.
//
// A scan that reaches the end of p, in one call or page by page, also compares what it has found with what was written.
// If records have vanished or gone back, it ends with an error that wraps record.ErrCorrupt.
func (s *Store) Scan(p ring.Partition, after []byte, fn func(key, enc []byte) error) error {
	return s.ScanWhere(p, after, nil, fn)
}

// visitor receives a verified record, or its head and the pointer to all of it.
type visitor func(key, head []byte, rest *pointer) error

// scan is Scan without reading blob files.
func (s *Store) scan(p ring.Partition, after []byte, fn visitor) error {
	return s.scanLayers(p, after, func(key, head []byte, rest *pointer, _ *basefile.File) error {
		return fn(key, head, rest)
	})
}

// layerVisitor is a visitor that also learns which base file a record is from, if any.
type layerVisitor func(key, head []byte, rest *pointer, from *basefile.File) error

// errLayersChanged restarts a scan that has not reported anything yet.
var errLayersChanged = errors.New("store: the table or the base files have changed")

// maxScanTries bounds how often a scan starts over for the sake of its check alone.
const maxScanTries = 3

// scanLayers merges the overlay, the table and the base files.
func (s *Store) scanLayers(p ring.Partition, after []byte, fn layerVisitor) error {
	return s.runScan(merge{p: p, after: after, fn: fn})
}

func ignoreRecord(_, _ []byte, _ *pointer, _ *basefile.File) error { return nil }

// runScan repeats a scan until its layers fit together.
func (s *Store) runScan(scan merge) error {
	for scan.s = s; ; scan.tries++ {
		m := scan
		files, err := s.bases.Acquire(m.p)
		if err != nil {
			return err
		}
		m.files, m.check = files, s.newCheck(m.p)
		err = m.run()
		if files.Release(); !errors.Is(err, errLayersChanged) {
			return err
		}
	}
}

// tableRange returns the table keys of p's records behind after.
func tableRange(p ring.Partition, after []byte) (from, to []byte) {
	from = appendTableKey(nil, p, after)
	if len(after) > 0 {
		from = append(from, 0) // the least key behind it
	}
	if p+1 == 0 {
		return from, []byte{spaceRecord + 1}
	}
	return from, appendTableKey(nil, p+1, nil)
}

// merge is one attempt of a scan.
type merge struct {
	s     *Store
	p     ring.Partition
	after []byte
	files *basefile.Set
	fn    layerVisitor
	// accept makes the partition's tally what the scan finds: see check.conclude.
	accept bool
	tries  int
	check  check

	fresh   []Row            // what is left of the overlay
	base    *basefile.Cursor // nil until the table's view is fixed
	rest    pointer
	joined  []byte // see touchedRow
	records int64  // read from any layer
	litter  bool

	tableAhead bool // the table may have writes that fresh lacks
}

func (m *merge) run() error {
	s := m.s
	// Overlay first, table second: what moves from the one to the other in between is seen twice,
	// not missed. Which of the two is newer does not matter: both were current during the scan.
	var release func()
	m.fresh, release = s.viewOverlay(m.p, m.after, &m.check)
	defer release()
	from, to := tableRange(m.p, m.after)
	var rowErr error
	err := s.table.Scan(from, to, func(key, value []byte) error {
		rowErr = m.tableRow(key, value)
		return rowErr
	})
	if err == nil {
		err = m.reach(nil)
	} else if rowErr == nil {
		s.noteDamage(m.p, err, false)
	}
	if err == nil {
		err = m.check.conclude(m.accept)
	} else {
		m.check.pause()
	}
	if m.litter {
		s.bases.noteLitter(m.p)
	}
	if err == nil && m.files != nil && len(m.after) == 0 {
		s.bases.scanned(m.p, m.records)
		signal(s.bases.wake)
	}
	return err
}

// tableRow reports the records up to a row of the table.
func (m *merge) tableRow(tableKey, enc []byte) (err error) {
	key := tableKey[recordPrefixLen:]
	if err := m.reach(key); err != nil {
		return err
	}
	if len(m.fresh) > 0 && bytes.Equal(m.fresh[0].Key, key) {
		if isTouch(m.fresh[0].Value) {
			return m.touchedRow(tableKey, enc)
		}
		return nil // the next call reports the newer one
	}
	id, marked := parseMarker(tableKey, enc)
	if marked {
		if next, _, f := m.base.Record(); f == nil || f.ID() != id || !bytes.Equal(next, key) {
			m.litter = true
			return nil
		}
	}
	if err := m.hide(key); err != nil || marked {
		return err
	}
	if isPointer(enc) {
		if m.rest, err = parsePointer(tableKey, enc); err != nil {
			return m.s.scanFailed(m.p, key, err, false)
		}
		return m.report(key, m.rest.head, &m.rest, nil)
	}
	if err := record.Check(key, enc); err != nil {
		return m.s.scanFailed(m.p, key, err, false)
	}
	return m.report(key, enc, nil, nil)
}

// report counts a record for the check, and passes it to the visitor.
func (m *merge) report(key, head []byte, rest *pointer, from *basefile.File) error {
	m.check.add(key, head)
	return m.fn(key, head, rest, from)
}

// reach reports the records of the overlay and the base files that precede limit, or all if that is nil.
func (m *merge) reach(limit []byte) (err error) {
	if m.base == nil {
		if !m.s.bases.IsCurrent(m.p, m.files) { // the table may have dropped their markers
			return errLayersChanged
		}
		if m.check.tableIsAhead() {
			if m.tries < maxScanTries {
				return errLayersChanged
			}
			m.check.abandon()
			m.tableAhead = true
		}
		if m.base, err = m.files.Seek(m.after); err != nil {
			return m.baseFailed(err)
		}
	}
	for len(m.fresh) > 0 && (limit == nil || bytes.Compare(m.fresh[0].Key, limit) < 0) {
		row := m.fresh[0]
		if err := m.reachBase(row.Key); err != nil {
			return err
		}
		if err = m.hide(row.Key); err == nil && isTouch(row.Value) {
			err = m.lostTouch(row.Key)
		} else if err == nil && !row.Delete {
			err = m.report(row.Key, row.Value, nil, nil)
		}
		if m.fresh = m.fresh[1:]; err != nil {
			return err
		}
	}
	return m.reachBase(limit)
}

// reachBase reports the records of the base files that precede limit, or all if that is nil.
func (m *merge) reachBase(limit []byte) error {
	for {
		key, enc, f := m.base.Record()
		if f == nil || limit != nil && bytes.Compare(key, limit) >= 0 {
			return nil
		}
		m.records++
		if err := m.report(key, enc, nil, f); err != nil {
			return err
		}
		if err := m.base.Next(false); err != nil {
			return m.baseFailed(err)
		}
	}
}

// hide skips the base files' record of a key that an upper layer has.
func (m *merge) hide(key []byte) error {
	m.records++
	if next, _, f := m.base.Record(); f == nil || !bytes.Equal(next, key) {
		return nil
	}
	return m.baseFailed(m.base.Next(true))
}

// baseFailed is the error for a block that a scan cannot read. Its keys are unknown.
func (m *merge) baseFailed(err error) error {
	if err == nil {
		return nil
	}
	m.s.counts.corrupt(err)
	m.s.noteDamage(m.p, err, false)
	return fmt.Errorf("store: scan partition %d: %w", m.p, err)
}

// scanFailed is the error for a record that a scan cannot read.
func (s *Store) scanFailed(p ring.Partition, key []byte, err error, inBlob bool) error {
	if errors.Is(err, record.ErrCorrupt) {
		s.noteFailedRead(p, key, err, inBlob)
		s.counts.corrupt(err)
		err = &record.Damaged{Key: slices.Clone(key), Err: err}
	}
	return fmt.Errorf("store: scan partition %d: %w", p, err)
}
