package store

import (
	"errors"
	"math"
	"syscall"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/limits"
)

const (
	diskCheckEvery = time.Second
	// DiskHangs is how long a commit waits for the disk until that is no slow disk any more, but one that hangs.
	DiskHangs = 5 * time.Second
)

// keepLoop keeps a spare segment ready and an eye on the disk's free space.
func (s *Store) keepLoop(stop <-chan struct{}) {
	var was error
	for {
		s.checkSpace()
		_ = s.opts.fds.check()
		err := s.makeSpare()
		wake := s.spareWake
		if err != nil {
			wake = nil // whoever is refused for it asks again: it would be tried, and told, without end
			s.noteNoSpare(err, was)
		}
		was = err
		if s.hurried() {
			signal(s.wake) // for hasten
		}
		signal(s.applyWake) // it may have waited for space
		select {
		case <-wake:
		case <-beat.Next(diskCheckEvery):
			s.checkNames()
		case <-s.abort:
			return
		case <-stop:
			return
		}
	}
}

// answersLoop tells when the disk has ceased to answer, and when it does again. Nothing fails meanwhile: writes wait, and so does keepLoop, which asks the disk itself.
func (s *Store) answersLoop(stop <-chan struct{}) {
	for hung := false; ; {
		select {
		case <-beat.Next(diskCheckEvery):
		case <-s.abort:
			return
		case <-stop:
			return
		}
		waiting := s.waiting()
		hangs := waiting >= DiskHangs
		switch {
		case hangs && !hung:
			s.log.Error("store_disk_hangs: the disk is not responding and writes are blocked; check the device",
				"waiting", waiting.Round(time.Second).String())
		case hung && !hangs:
			s.log.Info("store_disk_answers_again")
		}
		hung = hangs
	}
}

// checkNames ends the store when somebody has removed its directory, or a segment from it: what is written
// then is in a file without a name, which no start will find.
func (s *Store) checkNames() {
	if err := s.segments.missing(s.disk); err != nil {
		_ = s.fail("the log has been removed", err)
	}
}

// roomFor reports whether the table can surely write bytes more: into a memtable, and a full memtable
// into a table file beside it. It is asked before each write, because other processes fill disks too.
func (s *Store) roomFor(bytes int64) bool {
	if s.opts.ReserveBytes < 0 {
		return true
	}
	free, err := s.disk.Free()
	return err != nil || free >= uint64(min(2*bytes+4*s.opts.MemTableBytes, s.opts.lastReserve()))
}

// checkSpace opens or shuts the door for records. Badger writes through sparse memory maps, where a
// full disk is a SIGBUS that ends the process: writes must end before the space does.
func (s *Store) checkSpace() {
	if s.opts.ReserveBytes < 0 && !s.noSpace.Load() {
		return
	}
	free, err := s.disk.Free()
	if err != nil {
		s.log.Warn("store_disk_space_unknown", "error", err, "fix", "check that the data directory is accessible")
		return
	}
	short := free < uint64(max(s.opts.ReserveBytes, 0)) ||
		s.appender.wantsSpare() && free < uint64(s.opts.SegmentBytes) || s.noSpare.Load()
	s.repairs.Store(s.roomForRepairs(free))
	s.tight.Store(free < uint64(max((s.opts.ReserveBytes+s.opts.lastReserve())/2, 0)))
	s.scarce.Store(free < uint64(max(s.opts.lastReserve(), 0)))
	if s.noSpace.Swap(short) == short {
		return
	}
	if short {
		s.log.Error("store_disk_full: writes are refused; free some space or enlarge the disk",
			"free_bytes", free, "reserve_bytes", s.opts.ReserveBytes)
	} else {
		s.log.Info("store_disk_space_back", "free_bytes", free)
	}
}

// roomForRepairs is what a full disk with so much free space still has for repairs: half of what deletions have of the reserve.
func (s *Store) roomForRepairs(free uint64) int64 {
	if s.noSpare.Load() { // free space says nothing
		return 0
	}
	return int64(min(free, math.MaxInt64)) - (3*s.opts.ReserveBytes+s.opts.lastReserve())/4
}

// makeSpare makes the segment after the next, if there is none.
func (s *Store) makeSpare() error {
	if !s.appender.wantsSpare() || s.failed() != nil || s.aborted() {
		return nil
	}
	seg, err := s.segments.make(s.disk, s.opts.SegmentBytes)
	s.noSpare.Store(noRoom(err))
	if err == nil {
		s.appender.setSpare(seg)
	}
	return err
}

// noteNoSpare tells why there is no next segment, unless that was so before.
func (s *Store) noteNoSpare(err, was error) {
	switch {
	case s.aborted():
	case noRoom(err):
		if !s.noSpace.Swap(true) {
			s.log.Error("store_disk_full: no space for a log segment", "error", err)
		}
	case was == nil && limits.OutOfFiles(err):
		s.log.Error("store_log_no_spare", "error", err, "fix", raiseFileLimit)
	case was == nil:
		// Nothing of the log is lost by this; Put answers ErrBusy at the end of the segment.
		s.log.Error("store_log_no_spare", "error", err, "fix", "check the disk: a log segment cannot be created")
	}
}

// noRoom reports that an operation failed for lack of space.
func noRoom(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }
