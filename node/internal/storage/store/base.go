package store

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/basefile"
	"kai/node/record"
)

// bases is the store's state of the base files, which lie below the table (../basefile/DESIGN.md).
type bases struct {
	*basefile.Directory
	// shrinking is held while files leave a partition, so that no record is dissolved into a detached one.
	shrinking slowLock
	wake      chan struct{} // of the dissolver
	dissolved atomic.Int64  // bytes

	mu sync.Mutex
	// unscanned has, by partition, how many more rows the table may take before its garbage is measured again.
	unscanned map[ring.Partition]int64
	// littered has the partitions that may hold markers that hide nothing.
	littered map[ring.Partition]bool
}

const (
	baseDir = "base"
	// maxBaseFiles leaves most of Linux's 65,530 mappings to the table. Further partitions are put into that.
	maxBaseFiles = 16_000
	// basePrefix and a partition's number name the value that lists its files.
	basePrefix = "store/base/"
)

func (s *Store) newBases() *bases {
	var disk basefile.Disk = basefile.Path(filepath.Join(s.opts.Dir, baseDir))
	if s.opts.Disk != nil {
		disk = givenDisk{s.opts.Disk}
	}
	return &bases{
		Directory: basefile.New(disk, basefile.Options{
			FileBytes: s.opts.Bases.FileBytes, RecordBytes: s.opts.baseRecordBytes(), Admit: s.admitBase,
			Busy: ErrBusy, Closed: ErrClosed, Logger: s.log,
		}),
		shrinking: make(slowLock, 1), wake: make(chan struct{}, 1),
		unscanned: map[ring.Partition]int64{}, littered: map[ring.Partition]bool{},
	}
}

// admitBase keeps base files out of the disk reserve.
func (s *Store) admitBase(bytes int64) error {
	if room, err := s.Room(); s.noSpace.Load() || err == nil && room < bytes {
		return ErrFull
	}
	return s.failed()
}

// openBases opens the files that the table lists. The log has been replayed.
func (s *Store) openBases() error {
	lists := map[ring.Partition][]byte{}
	from := append([]byte{spaceMeta}, basePrefix...)
	err := s.table.Scan(from, append(slices.Clone(from), 0xff), func(key, value []byte) error {
		p, err := strconv.ParseUint(string(key[len(from):]), 10, 32)
		list, err2 := openMeta(string(key[1:]), value)
		if err != nil || err2 != nil {
			return fmt.Errorf("%w: a list of base files is damaged", record.ErrCorrupt)
		}
		lists[ring.Partition(p)] = slices.Clone(list)
		return nil
	})
	if err == nil {
		err = s.bases.Open(lists)
	}
	if errors.Is(err, record.ErrCorrupt) {
		return fmt.Errorf("%w: %w. %s", ErrTableDamaged, err, whatToDo)
	}
	for _, p := range s.bases.Partitions() {
		s.bases.unscanned[p] = 0
	}
	return err
}

// Receive returns a writer of base files for at least so many bytes of p, or nil if its records must be put one by one.
// The caller purges nothing of p from now on, until it has called Attach or given up. It may wait for the disk.
func (s *Store) Receive(ctx context.Context, p ring.Partition, bytes int) *basefile.Writer {
	if bytes < s.opts.Bases.MinBytes || !s.bases.IsCurrent(p, nil) || len(s.bases.Files()) >= maxBaseFiles {
		return nil
	}
	for pause := time.Millisecond; s.admitBase(0) == nil && !s.aborted(); pause = min(2*pause, time.Second) {
		if !s.hidesBase(p) {
			return s.bases.NewWriter(p)
		}
		s.flush()
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

// hidesBase reports whether the overlay has purges of p, which would hide records that are attached later.
func (s *Store) hidesBase(p ring.Partition) bool {
	if !s.purgesWait() {
		return false
	}
	rows, release := s.overlayOf(p, nil)
	defer release()
	return slices.ContainsFunc(rows, func(r Row) bool { return r.Delete })
}

// attachPatience is how long Attach waits for room in the log. After a failure, a load fetches the records again.
const attachPatience = 5 * time.Second

// Attach puts the files that Receive's writer has finished below the records of p, in the order of Put, and returns
// when that is durable. A key that p holds already keeps its record, as does one that is being written.
func (s *Store) Attach(p ring.Partition, files *basefile.Set) error {
	for pause, waited := time.Millisecond, time.Duration(0); ; pause = min(2*pause, 100*time.Millisecond) {
		err := s.attach(p, files, effect{})
		if err != ErrBusy || waited >= attachPatience || s.aborted() { // a wrapped ErrBusy does not pass by itself
			return err
		}
		time.Sleep(pause)
		waited += pause
	}
}

// AttachSummed is Attach for a caller that writes nothing to p meanwhile, and knows the sum of message.Term over the
// records that become visible. It does not wait for room in the log, because that caller does not serve p meanwhile.
func (s *Store) AttachSummed(p ring.Partition, files *basefile.Set, sum uint64) error {
	return s.attach(p, files, effect{sum, true})
}

func (s *Store) attach(p ring.Partition, files *basefile.Set, fx effect) error {
	if !s.bases.IsCurrent(p, nil) || s.hidesBase(p) {
		return fmt.Errorf("%w: partition %d has changed since it began to receive files", ErrBusy, p)
	}
	bulk, err := s.beginBulk(p, false) // the list follows it in the log
	if err == nil {
		err = s.installBase(p, files)
	}
	if err != nil {
		bulk.end(effect{known: errors.Is(err, ErrBusy) || errors.Is(err, ErrFull)})
		return err
	}
	s.invalidate(p)
	bulk.end(fx)
	s.bases.scanned(p, files.Records())
	return nil
}

// detach forgets the records of p that lie in base files, removes the files, and reports whether there were any. It
// returns when that is durable.
func (s *Store) detach(p ring.Partition) (bool, error) {
	if s.bases.IsCurrent(p, nil) {
		return false, nil
	}
	s.bases.shrinking.Lock()
	defer s.bases.shrinking.Unlock()
	return true, s.installBase(p, nil)
}

// installBase logs the list of p's files, and makes it current once that is durable.
func (s *Store) installBase(p ring.Partition, files *basefile.Set) error {
	name, done := basePrefix+strconv.FormatUint(uint64(p), 10), make(outcome, 1)
	s.stage(metaEntry(name, checksumMeta(name, files.List())), done)
	err := s.await(done)
	if err == nil {
		s.bases.Install(p, files)
	} else if !errors.Is(err, ErrBusy) && !errors.Is(err, ErrFull) {
		files.Keep() // the list may be in the log
	}
	return err
}

// outcome is a Completion for one write.
type outcome chan error

func (c outcome) Committed(err error) { c <- err }

// getBelow is blobs.get for a record, which may be in a base file.
func (s *Store) getBelow(
	dst []byte, p ring.Partition, tableKey []byte, how reading,
) (enc []byte, found bool, err error) {
	for {
		files, err := s.bases.Acquire(p)
		if err != nil {
			return dst, false, err
		}
		enc, found, err = s.blobs.get(dst, tableKey, how)
		id, marked := parseMarker(tableKey, enc[len(dst):])
		if err == nil && marked && files.Has(id) { // no other file of these can hold the key
			enc, found = enc[:len(dst)], false
		} else if err == nil && (marked || !found) {
			var f *basefile.File
			enc, f, err = files.Get(enc[:len(dst)], tableKey[recordPrefixLen:])
			found = f != nil
		}
		// Once a file is gone, the table drops the markers that hide its records.
		current := s.bases.IsCurrent(p, files)
		files.Release()
		if current {
			return enc, found, err
		}
	}
}

// A marker is the table's value for a purged key that a base file still holds. It hides only that file's record.
//
//	0 markerTag (1)   1 crc32c of the table key and the rest (4)   5 file (8)
const (
	markerTag = 0xb2 // takes the place of a record's format byte
	markerLen = 13
)

func parseMarker(tableKey, value []byte) (file uint64, ok bool) {
	if len(value) != markerLen || value[0] != markerTag ||
		binary.LittleEndian.Uint32(value[1:]) != pointerSum(tableKey, value) {
		return 0, false
	}
	return binary.LittleEndian.Uint64(value[5:]), true
}

// markerFor returns the marker that a purge of key may need, if any. It rarely reads the disk.
func (s *Store) markerFor(p ring.Partition, key []byte) ([]byte, error) {
	files, err := s.bases.Acquire(p)
	if err != nil {
		return nil, err
	}
	defer files.Release()
	f, err := files.Suspect(key)
	if f == nil {
		return nil, err
	}
	marker := binary.LittleEndian.AppendUint64([]byte{markerTag, 0, 0, 0, 0}, f.ID())
	binary.LittleEndian.PutUint32(marker[1:], pointerSum(appendTableKey(nil, p, key), marker))
	return marker, nil
}

// verifyBases is Table.Verify for the base files.
func (s *Store) verifyBases(pause func(took time.Duration) error) error {
	for _, p := range s.bases.Partitions() {
		for i, more := 0, true; more; i++ {
			began := time.Now()
			files, err := s.bases.Acquire(p) // not across a pause, which would keep dropped files on the disk
			all := files.Files()
			if more = i < len(all); more {
				err = all[i].Verify()
			}
			files.Release()
			if errors.Is(err, record.ErrCorrupt) {
				s.noteDamage(p, err, false)
				err = nil
			}
			if err == nil {
				err = pause(time.Since(began))
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}
