package badgertable

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"strings"

	"github.com/dgraph-io/badger/v4"

	"kai/node/durable"
	"kai/node/internal/storage/bitflip"
	"kai/node/internal/storage/medium"
)

// salvageLogs deals with damage to the files beside the table files, before Badger opens them.
func (s *salvager) salvageLogs(dir string) error {
	// Badger insists on three kinds of file for features that are not used, and creates them if they are missing.
	removeUnless := func(suffix string, intact func([]byte) bool) error {
		return eachFile(dir, suffix, func(name string) error {
			b, err := os.ReadFile(name)
			if !medium.IsUnreadable(err) && (err != nil || intact(b)) {
				return err
			}
			s.log.Warn("store_damage_removed: an unused file was damaged; nothing is lost, but check the disk",
				"file", name)
			return os.Remove(name)
		})
	}
	return errors.Join(
		removeUnless(".vlog", func(b []byte) bool { return len(b) >= logStart && allZero(b[:logKeyLen]) }),
		removeUnless("DISCARD", func(b []byte) bool { return len(b)%(1<<20) == 0 && allZero(b) }),
		removeUnless(badger.KeyRegistryFileName, func(b []byte) bool {
			return len(b) > 16 && string(b[16:]) == "Hello Badger" // after an IV
		}),
		eachFile(dir, ".mem", s.salvageMemTable),
		eachFile(dir, badger.ManifestFilename, s.salvageManifest),
	)
}

func allZero(b []byte) bool { return bytes.Count(b, []byte{0}) == len(b) }

// salvageManifest undoes a flipped bit in a manifest that this package has written. It also keeps a wrong page of the
// cache from Badger, which would cut the manifest there and delete the files that it no longer names.
func (s *salvager) salvageManifest(name string) error {
	const header = len(manifestHeader) + frameHeaderLen
	b, err := os.ReadFile(name)
	intact := func() bool {
		return len(b) >= header && bytes.Equal(appendFrame([]byte(manifestHeader), b[header:]), b)
	}
	if !medium.IsUnreadable(err) && (err != nil || intact()) {
		return err
	}
	r, err := medium.Await(name, 0, medium.Whole)
	if err != nil {
		return err
	}
	if err := r.Err(); err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	medium.Forget(name, 0, medium.Whole)
	if b = r.Bytes; len(b) < header || intact() {
		return nil
	}
	sum := binary.BigEndian.Uint32(b[header-4:])
	// The header is left alone, because one bit may be all that distinguishes a later format.
	if bitflip.Search(b[len(manifestHeader):header], intact) || bitflip.Correct(b[header:], sum, intact) {
		s.log.Warn(BitCorrected, "file", name)
		return r.Write()
	}
	return nil
}

// salvageMemTable prepares the log of a memtable for Badger, which cuts it after the last transaction that precedes any
// damage. Flipped bits are undone, and what will be cut is set aside: nothing shows whether a crash has torn it or the
// disk has damaged it. The store then replays those rows from its own log, or refuses to start.
func (s *salvager) salvageMemTable(name string) error {
	log, err := os.ReadFile(name)
	if !medium.IsUnreadable(err) && (err != nil || len(log) < logStart || endsInOrder(name, log)) {
		return err
	}
	r, err := medium.Await(name, 0, medium.Whole)
	if err == nil && len(r.Unreadable) > 0 {
		err = s.replaceUnreadable(name, r)
	}
	if err != nil || len(r.Bytes) < logStart {
		return err
	}
	medium.Forget(name, 0, medium.Whole)
	if log = r.Bytes; s.correctMemTable(name, log) {
		if err := r.Write(); err != nil {
			return err
		}
	}
	end := committedEnd(log)
	used := len(bytes.TrimRight(log, "\x00"))
	if used <= end || originalOf(name) != name {
		return nil
	}
	if bytes.Count(log[end:], []byte(commitKey)) > 1 { // a crash tears only the last transaction
		s.log.Warn("store_damage_set_aside: the log of a memtable is damaged; check the disk",
			"file", name, "offset", end)
	}
	return keepBytes(name, int64(end), slices.Concat(log[:logStart], log[end:min(used+crc32.Size, len(log))]))
}

// endsInOrder reports whether Badger would cut nothing from a log. The disk must confirm that, because a page of zeros
// in the cache may hide its last transactions.
func endsInOrder(name string, log []byte) bool {
	end := committedEnd(log)
	if !allZero(log[:logKeyLen]) || !allZero(log[end:]) {
		return false
	}
	r, err := medium.Read(name, int64(end), medium.Sector)
	return err == nil && len(r.Unreadable) == 0 && allZero(r.Bytes)
}

// committedEnd returns the end of the last transaction that precedes any invalid entry.
func committedEnd(log []byte) int {
	end := logStart
	for at := logStart; ; {
		e := splitLogEntry(log[at:])
		if !e.intact() {
			return end
		}
		if at += len(e.whole); e.whole[0] == badgerCommit {
			end = at
		}
	}
}

// correctMemTable undoes flipped bits in a log up to any other damage, and reports whether it has changed it.
func (s *salvager) correctMemTable(name string, log []byte) (changed bool) {
	if !allZero(log[:logKeyLen]) {
		s.log.Warn("store_damage_removed: an unused header was damaged; check the disk", "file", name)
		clear(log[:logKeyLen])
		changed = true
	}
	for at := logStart; ; at += len(splitLogEntry(log[at:]).whole) {
		switch rest := log[at:]; {
		case splitLogEntry(rest).intact():
		case correctLogEntry(rest):
			s.log.Warn(BitCorrected, "file", name, "offset", at)
			changed = true
		default:
			return changed
		}
	}
}

// HasCutLogs reports whether offline reads may see rows that salvageMemTable has kept. Those can hide newer rows,
// because new transactions use their versions again.
func (t *Table) HasCutLogs() bool {
	return slices.ContainsFunc([]string{asideSuffix, originalSuffix}, func(suffix string) bool {
		return eachFile(t.db.dir, ".mem"+suffix, func(string) error { return os.ErrExist }) != nil
	})
}

// RetireCutLogs hides from offline reads what salvageMemTable has kept. The caller goes on without those rows, whose
// versions new transactions will use again. The files stay until RemoveSetAside.
func (t *Table) RetireCutLogs() error {
	dir := t.db.dir
	if err := finishReplacements(dir); err != nil {
		return err
	}
	return eachFile(dir, ".mem"+asideSuffix, func(name string) error {
		return durable.Rename(name, strings.TrimSuffix(name, asideSuffix)+".cut"+asideSuffix)
	})
}

func correctLogEntry(b []byte) bool {
	intact := func() bool { return splitLogEntry(b).intact() }
	if bitflip.Search(b[:min(len(b), maxLogEntryHeader)], intact) {
		return true
	}
	e := splitLogEntry(b).whole
	end := len(e) - crc32.Size
	return e != nil &&
		(bitflip.Search(e[end:], intact) || bitflip.Correct(e[:end], binary.BigEndian.Uint32(e[end:]), intact))
}
