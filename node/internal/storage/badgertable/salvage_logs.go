package badgertable

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"

	"github.com/dgraph-io/badger/v4"

	"kai/node/internal/base/bitflip"
)

// salvageLogs deals with damage to the files beside the table files, before Badger opens them.
func (s *salvager) salvageLogs(dir string) error {
	// Badger insists on three kinds of file for features that are not used, and creates them if they are missing.
	removeUnless := func(suffix string, intact func([]byte) bool) error {
		return eachFile(dir, suffix, func(name string) error {
			b, err := os.ReadFile(name)
			if err != nil || intact(b) {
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

// salvageManifest undoes a flipped bit in a manifest that this package has written.
func (s *salvager) salvageManifest(name string) error {
	const header = len(manifestHeader) + frameHeaderLen
	b, err := os.ReadFile(name)
	if err != nil || len(b) < header {
		return err
	}
	intact := func() bool { return bytes.Equal(appendFrame([]byte(manifestHeader), b[header:]), b) }
	if intact() {
		return nil
	}
	sum := binary.BigEndian.Uint32(b[header-4:])
	// The header is left alone, because one bit may be all that distinguishes a later format.
	if bitflip.Search(b[len(manifestHeader):header], intact) || bitflip.Correct(b[header:], sum, intact) {
		s.log.Warn(BitCorrected, "file", name)
		return writeInPlace(name, b, 0)
	}
	return nil
}

// salvageMemTable undoes flipped bits in the log of a memtable. Badger cuts the log at any other damage, so it is set
// aside first if later transactions follow. The store then replays them from its own log, or refuses to start.
func (s *salvager) salvageMemTable(name string) error {
	log, err := os.ReadFile(name)
	if err != nil || len(log) < logStart {
		return err
	}
	if !allZero(log[:logKeyLen]) {
		s.log.Warn("store_damage_removed: an unused header was damaged; check the disk", "file", name)
		if err := writeInPlace(name, make([]byte, logKeyLen), 0); err != nil {
			return err
		}
	}
	for at := logStart; ; at += len(splitLogEntry(log[at:]).whole) {
		rest := log[at:]
		switch {
		case splitLogEntry(rest).intact():
		case correctLogEntry(rest):
			s.log.Warn(BitCorrected, "file", name, "offset", at)
			if err := writeInPlace(name, splitLogEntry(rest).whole, at); err != nil {
				return err
			}
		case bytes.Count(rest, []byte(commitKey)) > 1: // a crash tears only the last transaction
			s.log.Warn("store_damage_set_aside: the log of a memtable is damaged; check the disk",
				"file", name, "offset", at)
			return setAside(name, name, 0, int64(len(bytes.TrimRight(log, "\x00"))+crc32.Size))
		default:
			return nil
		}
	}
}

// RemoveCutLogs deletes the logs that salvageMemTable has set aside. The caller has found that it needs none of their
// rows, whose versions new transactions will use again.
func (t *Table) RemoveCutLogs() error {
	return eachFile(t.current.Load().dir, ".mem"+asideSuffix, os.Remove)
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
