package store

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
	"kai/node/internal/storage/medium"
)

// recover brings what a former run left in the log into the table, then begins the log anew.
func (s *Store) recover() error {
	for _, l := range s.losses() { // openNamed checks the named values
		if err := s.checkOwnRows(l, nil); err != nil {
			return err
		}
	}
	st, err := readState(s.table)
	if err != nil {
		return err
	}
	if err := s.blobs.open(); err != nil {
		return fmt.Errorf("store: open blob files: %w", err)
	}
	if s.lostIn(spaceBlob) {
		s.blobs.distrustRows()
	}
	if err := s.reverify(st); err != nil {
		return err
	}
	staleSums, err := s.blobs.openSums(st.Summed && !s.lostIn(spaceBlob) && !s.lostIn(spaceBlobSum))
	if err != nil {
		return fmt.Errorf("store: open blob files: %w", err)
	}
	if !st.Known || st.Damaged {
		st.Verified = time.Now().Unix()
	}
	s.verified.Store(st.Verified)
	seqs, err := s.listLog()
	if err != nil {
		return fmt.Errorf("store: list the log: %w", err)
	}
	if s.applied, err = readTallies(s.table, st); err != nil {
		return err
	}
	if err := s.upgradeFormat(st); err != nil {
		return err
	}
	r := replay{
		s: s, applied: st.applied, end: st.applied, interval: st.Interval && !st.Clean, harmed: map[uint64]bool{},
	}
	if err := r.run(seqs, st); err != nil {
		return err
	}
	s.applied.settle(st)
	if err := s.openNamed(); err != nil {
		return err
	}
	s.appender.openAccounts(&s.applied)
	if err := s.openBases(); err != nil {
		return err
	}
	s.bases.recallGarbage(st.Garbage)
	if err := s.checkDissolves(st); err != nil {
		return err
	}
	if err := r.keepHarmed(); err != nil {
		return fmt.Errorf("store: keep a damaged log segment: %w", err)
	}
	if t := s.badger; t != nil {
		if err := t.RetireCutLogs(); err != nil {
			return err
		}
	}
	s.previousRun, s.run = st.Run, rand.Uint64()|1
	s.cleanStop = !st.Known || st.Clean
	s.amnesia.Store(st.Amnesia || !s.cleanStop && st.Interval && (st.BootID != s.opts.BootID || st.BootID == ""))
	if err := s.begin(seqs, r.harmed, st, staleSums); err != nil {
		return fmt.Errorf("store: initialize the log: %w", err)
	}
	s.watchLosses()
	return nil
}

// listLog returns the sequence numbers of the segments, ascending, and notes spares.
func (s *Store) listLog() ([]uint64, error) {
	names, err := s.disk.List()
	if err != nil {
		return nil, err
	}
	var seqs []uint64
	for _, name := range names {
		if seq, ok := parseSegmentName(name); ok {
			seqs = append(seqs, seq)
		}
		if err := s.segments.adopt(s.disk, name); err != nil {
			return nil, err
		}
	}
	slices.Sort(seqs)
	return seqs, nil
}

// begin starts the log behind all that was replayed. A crash between any two steps leaves what the
// next start understands: first the table learns that there need not be a log, then that the old segments
// are done with, whatever is left of them; then they become spares; then the new one is made; and only when it is there, that
// there must be one.
func (s *Store) begin(seqs []uint64, harmed map[uint64]bool, st state, staleSums []Row) error {
	next := st.applied.segment + 1
	if len(seqs) > 0 {
		next = max(next, seqs[len(seqs)-1]+1)
	}
	st.Amnesia, st.Logging, st.Damaged, st.Spent = s.amnesia.Load(), false, false, 0
	start := position{segment: next}
	rows := append(slices.Concat(staleSums, s.applied.rows(start)), st.row(), appliedRow(start))
	if err := s.table.Apply(rows); err != nil {
		return err
	}
	s.segments.last = next - 1
	for _, seq := range seqs {
		retire := s.segments.retire
		if harmed[seq] {
			retire = Disk.Remove
		}
		if err := retire(s.disk, segmentName(seq)); err != nil {
			return err
		}
	}
	seg, err := s.segments.make(s.disk, s.opts.SegmentBytes)
	if noRoom(err) {
		err = s.makeRoom(err)
	}
	if err != nil {
		return err
	}
	if invariant.Enabled {
		invariant.Check(seg.seq == next, "store: the log begins in segment %d, not in %d", seg.seq, next)
	}
	s.appender.seg, s.appender.off = seg, segmentHeaderLen
	s.written = position{seg.seq, segmentHeaderLen}
	s.durable = s.written
	return s.writeState(false)
}

// roomForTable is an error when the disk has not so many bytes for a start or a stop: see checkSpace.
func (s *Store) roomForTable(bytes int64) error {
	free, err := s.disk.Free()
	if s.opts.ReserveBytes < 0 || err != nil || free >= uint64(min(bytes, s.opts.lastReserve())) {
		return nil
	}
	return s.makeRoom(fmt.Errorf("store: %d MiB are free: %w", free>>20, syscall.ENOSPC))
}

func (s *Store) makeRoom(err error) error {
	return fmt.Errorf("%w; make room on the data directory's disk, but delete none of its files: a log segment "+
		"needs %d MiB, and writes need more than %d MiB free",
		err, s.opts.SegmentBytes>>20, s.opts.ReserveBytes>>20)
}

// replay reads segments in order.
type replay struct {
	s        *Store
	applied  position       // entries up to here are in the table
	end      position       // behind the last good entry
	cut      bool           // end is where the log breaks off; nothing later counts
	rows     map[string]Row // by table key, the newest
	bytes    int
	lost     []ring.Partition // those of the damaged records
	skipped  []medium.Part    // the records of the log that it has passed over
	harmed   map[uint64]bool  // the segments with unreadable sectors or damaged records
	unneeded bool             // the table has all of the log
	interval bool             // what was acknowledged need not have been synced

	unreadable []medium.Part // of the current segment
}

// replayBytes is how much is gathered before it is applied.
const replayBytes = 8 << 20

func (r *replay) run(seqs []uint64, st state) error {
	r.rows, r.unneeded = map[string]Row{}, st.Clean && !st.Logging
	next := r.applied.segment
	for _, seq := range seqs {
		if seq < r.applied.segment {
			continue // all in the table; the crash came before its removal, or undid it
		}
		if seq != next {
			return fmt.Errorf("%w: segment %s is missing. %s", ErrLogCorrupt, segmentName(next), whatToDo)
		}
		next++
		if seq <= st.Spent {
			r.cut = true // entries in a later segment would be those of a run that the table has lost
			continue
		}
		if err := r.segment(seq); err != nil {
			return err
		}
	}
	if st.Logging && next == r.applied.segment {
		return fmt.Errorf("%w: segment %s is missing. %s", ErrLogCorrupt, segmentName(next), whatToDo)
	}
	if err := r.s.checkLogEnd(st, r.end); err != nil {
		return err
	}
	r.markLost()
	return r.apply()
}

// whatToDo ends every message about damage with which the store cannot go on.
const whatToDo = "Keep the data directory and all its files: it may hold the only copy of some writes. " +
	"Move it aside. " + damage.Rescue

// segment replays one segment.
func (r *replay) segment(seq uint64) (err error) {
	name := segmentName(seq)
	file, err := r.s.disk.Open(name)
	if err != nil {
		return fmt.Errorf("store: open log segment %s: %w", name, err)
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	// What is readable may still be only in the page cache, if the process died and the machine did
	// not. It is about to be served as durable.
	if err := file.Sync(); err != nil {
		err = fmt.Errorf("store: sync log segment %s: %w", name, err)
		if r.interval { // the next start is not told of it
			err = errors.Join(err, r.s.forget())
		}
		return err
	}
	buf, err := r.load(seq, file)
	if err == nil && checkHeader(buf, seq) != nil {
		_, err = r.reread(seq, buf, 0)
	}
	if err != nil {
		return fmt.Errorf("store: read log segment %s: %w. If the error persists, the log is damaged. %s",
			name, err, whatToDo)
	}
	if err := checkHeader(buf, seq); err != nil && !r.correctHeader(seq, buf) {
		if r.unneeded {
			r.s.log.Warn(unneededLog, "file", name, "error", err)
			return nil
		}
		if hasLaterFormat(buf) {
			return fmt.Errorf("%w: segment %s: %w; use the build that wrote it", ErrLogCorrupt, name, err)
		}
		return fmt.Errorf("%w: segment %s: %w. %s", ErrLogCorrupt, name, err, whatToDo)
	}
	if !r.cut {
		return r.entries(seq, buf)
	}
	// A segment is durable whole before the next is written to.
	if _, _, ok := parseEntry(buf[segmentHeaderLen:], seedOf(buf), segmentHeaderLen); ok {
		return r.damaged("the log continues in " + name)
	}
	return r.doubt(seq, buf, segmentHeaderLen)
}

// entries takes the entries of a segment up to its end or the first that is none.
func (r *replay) entries(seq uint64, buf []byte) error {
	seed := seedOf(buf)
	for off := segmentHeaderLen; ; {
		e, n, ok := parseEntry(buf[off:], seed, uint32(off))
		if !ok {
			if changed, err := r.reread(seq, buf, off); err != nil {
				return fmt.Errorf("store: read log segment %s: %w; check the disk", segmentName(seq), err)
			} else if changed {
				continue
			}
			next, err := r.invalid(seq, buf, off)
			if r.cut {
				return err
			}
			off = next
			continue
		}
		off += n
		r.end = position{seq, uint32(off)}
		switch e.kind {
		case kindEnd:
			return nil
		case kindRecord, kindPurge, kindMeta, kindTouch:
			if r.applied.less(r.end) {
				r.s.applied.follow(&e)
				if err := r.add(&e); err != nil {
					return err
				}
			}
		}
	}
}

const unneededLog = "store_damage_removed: an unneeded part of the log was damaged; nothing is lost, but " +
	"check the disk"

// invalid handles bytes that are no entry. It returns the offset at which the log goes on, or sets cut.
func (r *replay) invalid(seq uint64, buf []byte, off int) (next int, err error) {
	r.end = position{seq, uint32(off)}
	if r.end.less(r.applied) && int(r.applied.offset) <= len(buf) {
		r.s.log.Warn(unneededLog, "file", segmentName(seq), "offset", off)
		return int(r.applied.offset), nil
	}
	if err = r.doubt(seq, buf, off); err == nil && !r.unneeded && r.isUnreadable(buf, off) {
		err = r.damaged("the disk cannot read whether it ends there. If that error passes, start the node again")
	}
	if err != nil || r.continues(seq) {
		if next, ok := r.passDamage(seq, buf, off); ok {
			return next, nil
		}
	}
	r.cut = true
	return 0, err
}

// doubt looks behind the end of the good entries for a mark which says that the log was durable
// beyond it. Without one, what follows is the torn rest of writes that were never acknowledged.
func (r *replay) doubt(seq uint64, buf []byte, from int) error {
	seed := seedOf(buf)
	for off := from; off+markLen <= len(buf); off += 8 {
		if buf[off+24] != byte(kindMark) {
			continue
		}
		e, _, ok := parseEntry(buf[off:], seed, uint32(off))
		if !ok || e.kind != kindMark {
			continue
		}
		if pos := positionOf(e.value); r.end.less(pos) {
			return r.damaged(fmt.Sprintf("the log was durable up to offset %d of %s",
				pos.offset, segmentName(pos.segment)))
		}
	}
	return nil
}

// damaged is the error for a log that breaks off although there was more, which proof says.
func (r *replay) damaged(proof string) error {
	return fmt.Errorf("%w: segment %s is damaged at offset %d; %s. %s",
		ErrLogCorrupt, segmentName(r.end.segment), r.end.offset, proof, whatToDo)
}

func (r *replay) add(e *entry) error {
	e.fromLog()
	row := r.rowOf(e)
	r.rows[string(row.Key)] = row
	r.bytes += e.size() + int(e.omitted) // a touch may bring its value from the table
	if r.bytes < replayBytes {
		return nil
	}
	return r.apply()
}

// apply writes what was gathered, and how far it reaches, into the table.
func (r *replay) apply() error {
	if len(r.rows) == 0 {
		return nil
	}
	if err := r.s.roomForTable(2*int64(r.bytes) + r.s.opts.MemTableBytes); err != nil {
		return err
	}
	rows := make([]Row, 0, len(r.rows)+2)
	for _, row := range r.rows {
		rows = append(rows, row)
	}
	slices.SortFunc(rows, func(a, b Row) int { return bytes.Compare(a.Key, b.Key) })
	r.s.log.Info("store_log_replayed", "rows", len(rows), "bytes", r.bytes)
	// The position is left to begin if a crash must not skip the damage, or if this start may yet fail and leave an
	// export to read these rows from the log.
	if len(r.lost) == 0 && (r.s.badger == nil || !r.s.badger.HasCutLogs()) {
		rows = append(append(rows, r.s.applied.rows(r.end)...), appliedRow(r.end))
	} else {
		rows = slices.DeleteFunc(rows, r.isStored) // or a start that keeps failing would fill the disk
	}
	if err := r.s.applyLogged(rows, giveUpTouched); err != nil {
		return fmt.Errorf("store: replay the log: %w", err)
	}
	r.rows, r.bytes = map[string]Row{}, 0
	return nil
}

// isStored reports whether the table has a row's value already. A value that cannot be read is written again.
func (r *replay) isStored(row Row) bool {
	value, found, err := r.s.blobs.get(nil, row.Key, anySize)
	return err == nil && found && !row.Delete && bytes.Equal(value, row.Value)
}
