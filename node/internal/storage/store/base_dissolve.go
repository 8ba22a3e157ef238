package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/basefile"
	"kai/node/record"
)

const (
	// A base file is dissolved into the table once this share of it is superseded.
	garbageShare      = 0.6
	garbageShareShort = 0.1 // there is more garbage than free space
	// rescanShare is how many records a scan for garbage may read for each row that the table has taken since the last.
	rescanShare = 3
	// dissolveRest is how many times as long as it works the dissolver rests.
	dissolveRest = 3
	// markersAtOnce bounds the markers that are removed in one batch.
	markersAtOnce = 4096
)

// scanned notes that the garbage of p, which has so many records, is known.
func (b *bases) scanned(p ring.Partition, records int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.unscanned[p] = records/rescanShare + 1
}

// noteRows counts the rows that the table has taken.
func (b *bases) noteRows(rows []Row) {
	b.mu.Lock()
	for _, r := range rows {
		if r.Key[0] != spaceRecord {
			continue
		}
		p := ring.Partition(binary.BigEndian.Uint32(r.Key[1:]))
		if left := b.unscanned[p]; left > 0 {
			b.unscanned[p] = left - 1
		}
		if id, marked := parseMarker(r.Key, r.Value); marked && !b.Holds(p, id) {
			b.littered[p] = true
		}
	}
	b.mu.Unlock()
	signal(b.wake)
}

func (b *bases) needsScan(p ring.Partition) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.unscanned[p] == 0
}

// noteLitter has the dissolver remove the markers of p that hide nothing.
func (b *bases) noteLitter(p ring.Partition) {
	b.mu.Lock()
	b.littered[p] = true
	b.mu.Unlock()
	signal(b.wake)
}

func (b *bases) takeLittered() []ring.Partition {
	b.mu.Lock()
	defer b.mu.Unlock()
	defer clear(b.littered)
	return slices.Sorted(maps.Keys(b.littered))
}

// dissolver reclaims the space of superseded records in base files.
type dissolver struct {
	s    *Store
	stop <-chan struct{}
}

func (s *Store) dissolveLoop(stop <-chan struct{}) {
	d := dissolver{s, stop}
	for {
		select {
		case <-s.bases.wake:
		case <-s.abort:
			return
		case <-stop:
			return
		}
		share := garbageShare
		if _, garbage, _ := s.bases.Usage(); garbage > 0 {
			if room, err := s.Room(); err == nil && room < garbage {
				share = garbageShareShort
			}
		}
		for _, p := range s.bases.Partitions() {
			d.paced(func() error { return d.reclaim(p, share) })
		}
		for _, p := range s.bases.takeLittered() {
			d.paced(func() error { return d.removeMarkers(p) })
		}
		d.s.sleep(d.stop, time.Second) // many scans and batches may signal
	}
}

func (d dissolver) stopped() bool { return d.s.halted(d.stop) }

// paced runs work and rests in proportion. Work that fails is tried again after the next signal.
func (d dissolver) paced(work func() error) {
	if d.stopped() {
		return
	}
	began := time.Now()
	if err := work(); errors.Is(err, record.ErrCorrupt) && d.s.damage.Load() == nil {
		d.s.log.Error("store_base_not_dissolved: a base file is kept because its partition cannot be read; "+
			"check the disk", "error", err)
	}
	if took := time.Since(began); took > 100*time.Microsecond {
		d.s.sleep(d.stop, dissolveRest*took)
	}
}

// reclaim measures the garbage of p if that is due, and dissolves the files that have at least that share.
func (d dissolver) reclaim(p ring.Partition, share float64) error {
	s := d.s
	if s.bases.needsScan(p) {
		err := s.scan(p, nil, func(_, _ []byte, _ *pointer) error {
			if d.stopped() {
				return errStopping
			}
			return nil
		})
		if errors.Is(err, record.ErrCorrupt) {
			s.bases.scanned(p, math.MaxInt64) // until a scan succeeds
		}
		if err != nil {
			return err
		}
	}
	for !d.stopped() {
		files, err := s.bases.Acquire(p)
		all := files.Files()
		i := slices.IndexFunc(all, func(f *basefile.File) bool { return f.Garbage() >= share })
		if i >= 0 {
			err = d.dissolve(p, files, all[i])
		}
		if files.Release(); i < 0 || err != nil {
			return err
		}
	}
	return nil
}

// dissolve moves the live records of f into the table, and then removes f from files. Records that a write in the log
// supersedes are left out, because the new list follows that write.
func (d dissolver) dissolve(p ring.Partition, files *basefile.Set, f *basefile.File) error {
	s := d.s
	var rows []Row
	var size int64
	after, last := f.Range()
	err := s.scanLayers(p, after, func(key, enc []byte, _ *pointer, from *basefile.File) error {
		if bytes.Compare(key, last) > 0 {
			return errEnough
		}
		if from == f {
			rows = append(rows, Row{Key: appendTableKey(nil, p, key), Value: bytes.Clone(enc)})
			size += int64(len(enc))
		}
		return nil
	})
	if err != nil && !errors.Is(err, errEnough) {
		return err
	}
	return d.replace(p, files, f, rows, size)
}

// replace writes rows, which are records of f, to the table unless that has later ones, and removes f from files.
func (d dissolver) replace(p ring.Partition, files *basefile.Set, f *basefile.File, rows []Row, size int64) error {
	s := d.s
	s.bases.shrinking.Lock()
	defer s.bases.shrinking.Unlock()
	if !s.bases.IsCurrent(p, files) {
		return nil
	}
	err := d.rewrite(rows, size, func(row Row, now []byte, found bool) bool {
		id, marked := parseMarker(row.Key, now)
		return !found || marked && id != f.ID()
	})
	if err == nil && len(rows) > 0 {
		err = s.countDissolve()
	}
	if err != nil {
		return err
	}
	rest := files.Without(f)
	defer rest.Release()
	if err := s.installBase(p, rest); err != nil {
		return err
	}
	s.bases.dissolved.Add(size)
	s.bases.noteLitter(p)
	return nil
}

// rewrite applies those rows of which wanted approves, given what the table holds. The applier waits meanwhile.
func (d dissolver) rewrite(rows []Row, size int64, wanted func(row Row, now []byte, found bool) bool) error {
	s := d.s
	if len(rows) == 0 {
		return nil
	}
	if !s.roomFor(size) {
		return ErrFull
	}
	if err := s.opts.fds.check(); err != nil {
		return err
	}
	s.applyMu.Lock()
	defer s.applyMu.Unlock()
	var now []byte
	kept := rows[:0]
	for _, row := range rows {
		value, found, err := s.table.Get(now[:0], row.Key)
		if err != nil {
			return err
		}
		if now = value; wanted(row, now, found) {
			kept = append(kept, row)
		}
	}
	return s.applyDirectly(kept)
}

// removeMarkers deletes the markers of p that hide nothing: their file is gone, or never held the key.
func (d dissolver) removeMarkers(p ring.Partition) error {
	s := d.s
	stale := func(key, value []byte) bool {
		id, marked := parseMarker(key, value)
		if !marked {
			return false
		}
		files, err := s.bases.Acquire(p) // after the marker was read, so that its file is not a newer one
		defer files.Release()
		if err != nil || !files.Has(id) {
			return err == nil
		}
		_, f, err := files.Get(nil, key[recordPrefixLen:])
		return f == nil && err == nil
	}
	from, to := tableRange(p, nil)
	for more := true; more && !d.stopped(); {
		var rows []Row
		markers := map[string][]byte{}
		err := s.table.Scan(from, to, func(key, value []byte) error {
			if stale(key, value) {
				rows = append(rows, Row{Key: bytes.Clone(key), Delete: true})
				markers[string(key)] = bytes.Clone(value)
			}
			if len(rows) == markersAtOnce {
				return errEnough
			}
			return nil
		})
		if more = errors.Is(err, errEnough); more {
			from = rows[len(rows)-1].Key
		} else if err != nil {
			return err
		}
		unchanged := func(row Row, now []byte, _ bool) bool { return bytes.Equal(now, markers[string(row.Key)]) }
		if err := d.rewrite(rows, 0, unchanged); err != nil {
			return err
		}
		s.counts.deleted.Add(int64(len(rows)))
	}
	return nil
}
