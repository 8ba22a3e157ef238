package badgertable

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"

	"kai/node/internal/base/bitflip"
	"kai/node/record"
)

// salvager makes damaged table files readable again. A start, a compaction, a check and the store all use it. It works
// on the files alone, so it needs no open Badger and takes none of its locks.
type salvager struct {
	log *slog.Logger

	mu      sync.Mutex // held while a damaged file is changed
	losses  []Loss
	consent func(Loss) error // nil until WatchLosses
}

// DiscardDamage empties the blocks that may hold keys from ≤ key < to and fail their checksums, and reports them as
// losses. An error that wraps ErrDamaged means that the damage cannot be removed.
func (t *Table) DiscardDamage(from, to []byte) error {
	db := t.use()
	defer db.release()
	inRange := func(l Loss) bool {
		first, last := l.Range()
		return bytes.Compare(first, to) <= 0 && bytes.Compare(last, from) >= 0
	}
	for _, files := range db.latestFiles().levels {
		for _, f := range filesFrom(files, from) {
			if bytes.Compare(f.first, to) >= 0 {
				break
			}
			if err := t.opts.salvager.salvage(f.name, true, inRange); err != nil && db.manifest.has(f.id) {
				return err
			}
		}
	}
	return nil
}

// verifyFile checks all of a table file, and salvages it if the options allow that. inUse says that Badger has it open.
func (o *Options) verifyFile(name string, inUse bool) error {
	err := withTable(name, (*table.Table).VerifyChecksum)
	if !o.Salvage || !errors.Is(err, record.ErrCorrupt) {
		return err
	}
	if err := o.salvager.salvage(name, inUse, func(Loss) bool { return true }); err != nil {
		return err
	}
	return withTable(name, (*table.Table).VerifyChecksum)
}

// prepareFile checks the parts of a file that a start reads: its index, its last block, and the node's own state.
func (o *Options) prepareFile(name string) error {
	open := func() error { return withTable(name, func(*table.Table) error { return nil }) }
	failure := open() // first, because it loads the index with read-ahead
	if !o.Salvage {
		return failure
	}
	err := o.salvager.salvage(name, false, func(l Loss) bool { return !l.onlyRecords() })
	if err != nil || failure == nil {
		return err
	}
	return open()
}

// salvage removes the damage from the index of a file, and from the blocks whose ranges wanted selects.
func (s *salvager) salvage(name string, inUse bool, wanted func(Loss) bool) error {
	damaged, err := findDamage(name, wanted)
	if len(damaged) == 0 && !errors.Is(err, errBadIndex) {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	damaged, err = findDamage(name, wanted) // another goroutine may have been first
	if errors.Is(err, errBadIndex) {
		if err := rebuildIndex(name, inUse); err != nil {
			return err
		}
		s.log.Warn("store_index_rebuilt: the index of a table file was damaged; nothing is lost, but check the disk",
			"file", name)
		return nil
	}
	for _, d := range damaged {
		if err == nil {
			err = s.remove(name, d)
		}
	}
	return err
}

// damagedRun is a sequence of blocks that fail their checksums.
type damagedRun struct {
	Loss
	blocks []damagedBlock
}

var errBadIndex = fmt.Errorf("%w: %w: unreadable index", record.ErrCorrupt, ErrDamaged)

// withIndex calls use with a file and its verified index.
func withIndex(name string, use func(*tableFile, *blockIndex) error) error {
	return withFile(name, func(file *os.File) (err error) {
		defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
		defer func() {
			if recover() != nil {
				err = errBadIndex
			}
		}()
		f := &tableFile{name: name, kept: file}
		f.transient.Store(true)
		index, err := f.blocks()
		if err != nil {
			if err := readError(name, err); !errors.Is(err, ErrDamaged) {
				return err
			}
			return errBadIndex
		}
		defer index.release()
		return use(f, index)
	})
}

// findDamage verifies the wanted blocks. One that the disk cannot read is an error, because it may be intact.
func findDamage(name string, wanted func(Loss) bool) (runs []damagedRun, err error) {
	err = withIndex(name, func(f *tableFile, index *blockIndex) error {
		var buf []byte
		for i := range index.OffsetsLength() {
			var at, next fb.BlockOffset
			index.Offsets(&at, i)
			l := Loss{First: at.KeyBytes(), Newest: index.MaxVersion()}
			if i+1 < index.OffsetsLength() {
				index.Offsets(&next, i+1)
				l.Next = next.KeyBytes()
			}
			if !wanted(l) {
				continue
			}
			buf = slices.Grow(buf[:0], int(at.Len()))[:at.Len()]
			if err := f.readAt(buf, int(at.Offset())); err != nil {
				return readError(name, err)
			}
			if !blockIsIntact(buf) {
				l.First, l.Next = bytes.Clone(l.First), bytes.Clone(l.Next)
				runs = addBlock(runs, l, damagedBlock{int(at.Offset()), len(buf), l.First})
			}
		}
		for i := range runs {
			if !runs[i].onlyRecords() {
				runs[i].Filter = bytes.Clone(index.filter)
			}
		}
		return nil
	})
	return runs, err
}

func addBlock(runs []damagedRun, l Loss, b damagedBlock) []damagedRun {
	if len(runs) == 0 || !bytes.Equal(runs[len(runs)-1].Next, l.First) {
		runs = append(runs, damagedRun{Loss: l})
	}
	run := &runs[len(runs)-1]
	run.Next, run.blocks = l.Next, append(run.blocks, b)
	return runs
}

// remove corrects or empties damaged blocks. Badger cannot rewrite a chosen file, so they are overwritten in place. A
// crash meanwhile leaves them damaged.
func (s *salvager) remove(name string, d damagedRun) error {
	if d.Next == nil {
		d.Next = nextInLevel(name, d.First)
	}
	first, last := d.blocks[0], d.blocks[len(d.blocks)-1]
	if !d.onlyRecords() && len(d.blocks) == 1 {
		if corrected, err := s.correct(name, first); corrected || err != nil {
			return err
		}
	}
	if s.consent != nil {
		if err := s.consent(d.Loss); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	stem, length := fmt.Sprintf("%s-%d", name, first.offset), last.offset+last.length-first.offset
	if err := setAside(stem, name, int64(first.offset), int64(length)); err != nil {
		return err
	}
	d.note = fmt.Sprintf("%s-%d%s", stem, length, lossSuffix)
	if err := d.write(); err != nil {
		return err
	}
	s.losses = append(s.losses, d.Loss)
	s.log.Warn("store_damage_set_aside: a damaged part of a table file is no longer used; check the disk",
		"file", name, "offset", first.offset, "bytes", length)
	for _, b := range d.blocks {
		if err := b.overwrite(name); err != nil {
			return err
		}
	}
	return nil
}

// correct undoes a single flipped bit in a block, and reports whether that was its damage.
func (s *salvager) correct(name string, at damagedBlock) (bool, error) {
	const maxTrailer = 1 + binary.MaxVarintLen32 + 4
	b := make([]byte, at.length)
	if err := (&tableFile{name: name}).readAt(b, at.offset); err != nil {
		return false, readError(name, err)
	}
	intact := func() bool { return blockIsIntact(b) }
	corrected := bitflip.Search(b[len(b)-maxTrailer:], intact)
	if n := binary.BigEndian.Uint32(b[len(b)-4:]); !corrected && n > 0 && n <= maxTrailer-4 {
		rows, checksum := cutTail(b)
		want, _ := binary.Uvarint(checksum[1:])
		corrected = bitflip.Correct(rows, uint32(want), intact)
	}
	if !corrected {
		return false, nil
	}
	s.log.Warn(BitCorrected, "file", name, "offset", at.offset)
	return true, writeInPlace(name, b, at.offset)
}

// BitCorrected is the log message for a flipped bit that was undone.
const BitCorrected = "store_bit_corrected: a flipped bit was corrected; nothing is lost, but check the disk"

// nextInLevel returns a key that follows all keys of a file, or nil. No index has a last key, but below level 0 the
// files of a level do not overlap. key is one of the file's.
func nextInLevel(name string, key []byte) (next []byte) {
	list, err := readManifest(filepath.Dir(name), badger.Options{})
	own, _ := table.ParseFileID(name)
	level := list.Tables[own].Level
	if err != nil || level == 0 {
		return nil
	}
	for id, t := range list.Tables {
		if t.Level != level {
			continue
		}
		// A file that cannot be read only makes the bound wider.
		_ = withIndex(table.NewFilename(id, filepath.Dir(name)), func(_ *tableFile, index *blockIndex) error {
			var at fb.BlockOffset
			index.Offsets(&at, 0)
			first := at.KeyBytes()
			if y.CompareKeys(first, key) > 0 && (next == nil || y.CompareKeys(first, next) < 0) {
				next = bytes.Clone(first)
			}
			return nil
		})
	}
	return next
}
