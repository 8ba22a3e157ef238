package badgertable

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"

	"kai/node/internal/storage/bitflip"
	"kai/node/internal/storage/medium"
)

// BitCorrected is the log message for a flipped bit that was undone.
const BitCorrected = "store_bit_corrected: a flipped bit was corrected; nothing is lost, but check the disk"

// Misread is the log message for bytes that were wrong or unreadable in one reading, but are sound on the disk.
const Misread = "store_misread: a read has failed, but the disk holds sound bytes; nothing is lost, but check the " +
	"disk and the memory"

// blockRun is the blocks of a file from first to last, by their numbers.
type blockRun struct{ first, last int }

// with returns runs, which are in ascending order, and the following block i.
func with(runs []blockRun, i int) []blockRun {
	if n := len(runs); n > 0 && runs[n-1].last == i-1 {
		runs[n-1].last = i
		return runs
	}
	return append(runs, blockRun{i, i})
}

// indexedFile is a table file and its verified index.
type indexedFile struct {
	*tableFile
	*blockIndex
}

func (f indexedFile) part(run blockRun) medium.Part {
	from, to := f.span(run.first, run.last)
	return medium.Part{Name: f.name, From: int64(from), To: int64(to)}
}

// versionedKey returns the first key of block i, or nil after the last one. It aliases the index.
func (f indexedFile) versionedKey(i int) []byte {
	if i == f.OffsetsLength() {
		return nil
	}
	var at fb.BlockOffset
	f.Offsets(&at, i)
	return at.KeyBytes()
}

// rangeOf describes the keys of a run. It aliases the index.
func (f indexedFile) rangeOf(run blockRun) Loss {
	return Loss{First: f.versionedKey(run.first), Next: f.versionedKey(run.last + 1), Newest: f.MaxVersion()}
}

// lossOf describes what would be lost with a run.
func (f indexedFile) lossOf(run blockRun) Loss {
	l := f.rangeOf(run)
	l.First, l.Next = bytes.Clone(l.First), bytes.Clone(l.Next)
	if l.Next == nil {
		l.Next = nextInLevel(f.name, l.First)
	}
	if !l.onlyRecords() {
		l.Filter = bytes.Clone(f.filter)
	}
	return l
}

// suspects reads the wanted blocks through the page cache, and returns those that are wrong or unreadable.
func (f indexedFile) suspects(wanted func(indexedFile, int) bool) (runs []blockRun, err error) {
	var buf []byte
	for i := range f.OffsetsLength() {
		if !wanted(f, i) {
			continue
		}
		from, to := f.span(i, i)
		buf = slices.Grow(buf[:0], to-from)[:to-from]
		err := f.readAt(buf, from)
		if err != nil && !medium.IsUnreadable(err) {
			return nil, readError(f.name, err)
		}
		if err != nil || !blockIsIntact(buf) {
			runs = with(runs, i)
		}
	}
	return runs, nil
}

// readRun reads a run from the device. It adds the blocks that share an unreadable sector with it, because a sector
// can only be replaced as a whole. If it is patient, it waits once it knows them all.
func (f indexedFile) readRun(run blockRun, patient bool) (blockRun, *medium.Reading, error) {
	for waits := false; ; {
		at := f.part(run)
		sound := func(b []byte) bool { return int64(len(b)) == at.To-at.From && len(f.damagedIn(run, b)) == 0 }
		r, err := medium.Confirmation{Patient: waits, Sound: sound}.Read(f.name, at.From, at.To-at.From)
		if err != nil {
			return run, nil, readError(f.name, err)
		}
		if int64(len(r.Bytes)) < at.To-at.From {
			return run, nil, readError(f.name, errBlockLength)
		}
		affected := func(i int) bool {
			return i >= 0 && i < f.OffsetsLength() && slices.ContainsFunc(r.Unreadable, f.part(blockRun{i, i}).Overlaps)
		}
		wider := run
		for affected(wider.first - 1) {
			wider.first--
		}
		for affected(wider.last + 1) {
			wider.last++
		}
		if wider == run && (waits == patient || len(r.Unreadable) == 0) {
			return run, r, nil
		}
		run, waits = wider, patient && wider == run
	}
}

// damagedIn returns the blocks of a run that fail their checksums, given its bytes.
func (f indexedFile) damagedIn(run blockRun, b []byte) (damaged []blockRun) {
	start, _ := f.span(run.first, run.first)
	for i := run.first; i <= run.last; i++ {
		if from, to := f.span(i, i); !blockIsIntact(b[from-start : to-start]) {
			damaged = with(damaged, i)
		}
	}
	return damaged
}

// checkIndexIsReadable precedes the overwriting of unreadable blocks. An index that fails too shows that more than some
// sectors has failed, and would be lost with the sector that it shares with the last block.
func (f indexedFile) checkIndexIsReadable() error {
	last := f.OffsetsLength() - 1
	r, err := medium.Read(f.name, f.part(blockRun{last, last}).To, medium.Whole)
	if err != nil {
		return err
	}
	return r.Err()
}

// salvageRun confirms the damage of suspect blocks on the device, and corrects or empties those that have it. Badger
// cannot rewrite a chosen file, so they are overwritten in place. A crash meanwhile leaves them damaged.
func (s *salvager) salvageRun(job salvageJob, f indexedFile, suspect blockRun) error {
	if !job.inUse {
		if err := s.replaceIfUnreadable(f.part(suspect)); err != nil {
			return err
		}
	}
	run, r, err := f.readRun(suspect, job.patient())
	if err != nil {
		return err
	}
	at := f.part(run)
	if len(r.Unreadable) > 0 {
		if !job.mayGiveUp(at) {
			return &Unreadable{Parts: []medium.Part{at}, Losses: []Loss{f.lossOf(run)}, cause: r.Err()}
		}
		if err := f.checkIndexIsReadable(); err != nil {
			return err
		}
	}
	bytesOf := func(run blockRun) []byte {
		p := f.part(run)
		return r.Bytes[p.From-at.From : p.To-at.From]
	}
	damaged := f.damagedIn(run, r.Bytes)
	if len(damaged) == 0 && len(r.Unreadable) == 0 {
		s.log.Warn(Misread, "file", f.name, "offset", at.From)
		return r.Refresh()
	}
	if s.spares(job, f.rangeOf(run)) && !job.mayGiveUp(at) {
		cause := fmt.Errorf("the disk returns wrong bytes for %s, from offset %d on", f.name, at.From)
		return &Unreadable{Parts: []medium.Part{at}, Losses: []Loss{f.lossOf(run)}, cause: cause}
	}
	if !job.inUse && originalOf(f.name) == f.name && f.rangeOf(run).InSpace(spaceRecord) {
		if err := replaceByCopy(f.name); err != nil {
			return err
		}
	}
	for _, d := range damaged {
		if err := s.remove(f, d, bytesOf); err != nil {
			return err
		}
	}
	return r.Write()
}

// spares reports whether wrong blocks of a file in use stay, like unreadable ones. The drive may return the right bytes
// later, and without a replica, nothing else could.
func (s *salvager) spares(job salvageJob, blocks Loss) bool {
	return s.onlyCopy != nil && job.inUse && !job.compacting && blocks.onlyRecords() && s.onlyCopy()
}

// replaceIfUnreadable is replaceUnreadable for a file of which a start needs a part that has a lasting error.
func (s *salvager) replaceIfUnreadable(needed medium.Part) error {
	r, err := medium.Read(needed.Name, needed.From, needed.To-needed.From)
	if err != nil || len(r.Unreadable) == 0 {
		return err
	}
	s.log.Warn("store_sectors_unreadable: the start waits for the error to pass; check the disk",
		"error", r.Err(), "at_most", medium.Patience)
	r, err = medium.Await(needed.Name, 0, medium.Whole)
	if err != nil || !slices.ContainsFunc(r.Unreadable, needed.Overlaps) {
		return err
	}
	return s.replaceUnreadable(needed.Name, r)
}

// remove corrects or empties damaged blocks in memory, and prepares for their being written.
func (s *salvager) remove(f indexedFile, run blockRun, bytesOf func(blockRun) []byte) error {
	l, at, old := f.lossOf(run), f.part(run), bytes.Clone(bytesOf(run))
	if !l.onlyRecords() && run.first == run.last && correctBlock(bytesOf(run)) {
		s.log.Warn(BitCorrected, "file", f.name, "offset", at.From)
		return keepBytes(f.name, at.From, old)
	}
	for i := run.first; i <= run.last; i++ {
		block := bytesOf(blockRun{i, i})
		if copy(block, emptyBlock(f.versionedKey(i), len(block))) == 0 {
			return fmt.Errorf("%w: %s: no valid block has the length %d", ErrDamaged, f.name, len(block))
		}
	}
	if s.consent != nil {
		if err := s.consent(l); err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
	}
	if err := errors.Join(keepBytes(f.name, at.From, old), keepForRetry(at)); err != nil {
		return err
	}
	l.note = fmt.Sprintf("%s-%d-%d%s", originalOf(f.name), at.From, len(old), lossSuffix)
	if err := l.write(); err != nil {
		return err
	}
	s.losses = append(s.losses, l)
	s.log.Warn("store_damage_set_aside: a damaged part of a table file is no longer used; check the disk",
		"file", f.name, "offset", at.From, "bytes", len(old))
	return nil
}

// correctBlock undoes a single flipped bit in a block, and reports whether that was its damage.
func correctBlock(b []byte) bool {
	const maxTrailer = 1 + binary.MaxVarintLen32 + 4
	intact := func() bool { return blockIsIntact(b) }
	if bitflip.Search(b[len(b)-maxTrailer:], intact) {
		return true
	}
	checksumLen := binary.BigEndian.Uint32(b[len(b)-4:])
	if checksumLen == 0 || checksumLen > maxTrailer-4 {
		return false
	}
	rows := b[:len(b)-4-int(checksumLen)]
	checksum := b[len(rows) : len(b)-4]
	want, _ := binary.Uvarint(checksum[1:])
	return bitflip.Correct(rows, uint32(want), intact)
}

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
		_ = withIndex(table.NewFilename(id, filepath.Dir(name)), func(f indexedFile) error {
			first := f.versionedKey(0)
			if y.CompareKeys(first, key) > 0 && (next == nil || y.CompareKeys(first, next) < 0) {
				next = bytes.Clone(first)
			}
			return nil
		})
	}
	return next
}
