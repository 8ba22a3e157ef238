package badgertable

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"
	"slices"
	"sync"

	"github.com/dgraph-io/badger/v4/table"

	"kai/node/internal/storage/medium"
	"kai/node/record"
)

// salvager makes damaged table files readable again. A start, a compaction, a check and the store all use it. It works
// on the files alone, so it needs no open Badger and takes none of its locks.
type salvager struct {
	log      *slog.Logger
	onlyCopy func() bool // see Options

	mu      sync.Mutex // held while a damaged file is examined and changed
	losses  []Loss
	consent func(Loss) error // nil until WatchLosses
}

// salvageJob says what a salvage examines, and which unreadable sectors it may give up.
//
// Those may be sound. In a file that Badger has mapped they can only be overwritten, which no copy makes up for. A file
// that is not in use is replaced instead, and its original is kept.
type salvageJob struct {
	inUse bool
	// compacting says that a compaction needs the file, so that wrong bytes cannot stay.
	compacting bool
	wanted     func(f indexedFile, block int) bool
	// await gives up all whose error is lasting. Otherwise they must also lie within unneeded.
	await    bool
	unneeded []medium.Part
}

// patient reports whether the job may overwrite unreadable sectors, and so has to wait until their error is lasting.
func (j salvageJob) patient() bool { return j.await || len(j.unneeded) > 0 }

// mayGiveUp reports whether the job may overwrite bytes that may be sound.
func (j salvageJob) mayGiveUp(at medium.Part) bool {
	return j.await || slices.ContainsFunc(j.unneeded, func(p medium.Part) bool { return p.Contains(at) })
}

// Unreadable is the error for blocks that the disk cannot read, or the only copy of which it returns wrongly. They were
// left as they are.
type Unreadable struct {
	// Parts has the places of the blocks, and Losses what would be lost with each.
	Parts  []medium.Part
	Losses []Loss
	cause  error
}

func (u *Unreadable) Error() string { return u.cause.Error() }

// absorb adds err to u if it is an *Unreadable, and returns any other error.
func (u *Unreadable) absorb(err error) error {
	other, ok := errors.AsType[*Unreadable](err)
	if !ok {
		return err
	}
	u.Parts, u.Losses, u.cause = append(u.Parts, other.Parts...), append(u.Losses, other.Losses...), other.cause
	return nil
}

func (u *Unreadable) orNil() error {
	if len(u.Parts) == 0 {
		return nil
	}
	return u
}

// SetAsideDamage empties the blocks that a scan from ≤ key < to reads and that are wrong on the disk, and reports them
// as losses. An error that wraps ErrDamaged means that the damage cannot be removed. It may also be an *Unreadable.
func (t *Table) SetAsideDamage(from, to []byte) error {
	return t.salvageRange(from, to, scanReach, salvageJob{})
}

// DiscardDamage is SetAsideDamage that also empties unreadable blocks. It waits until their error is lasting.
func (t *Table) DiscardDamage(from, to []byte) error {
	return t.salvageRange(from, to, scanReach, salvageJob{await: true})
}

// DiscardDamageAt is DiscardDamage for the blocks that a lookup of key reads.
func (t *Table) DiscardDamageAt(key []byte) error {
	return t.salvageRange(key, key, 0, salvageJob{await: true})
}

// DiscardPieces is DiscardDamage for the pieces of all split values, which lie apart from their rows.
func (t *Table) DiscardPieces() error {
	if !t.mayHavePieces() {
		return nil
	}
	return t.salvageRange([]byte{spacePieces}, []byte{spacePieces + 1}, 0, salvageJob{await: true})
}

// DiscardUnneeded empties the blocks of u, of which the caller has found that it needs no row. It waits until their
// error is lasting.
func (t *Table) DiscardUnneeded(u *Unreadable) error {
	for _, l := range u.Losses {
		first, last := l.Range()
		if err := t.salvageRange(first, last, 0, salvageJob{unneeded: u.Parts}); err != nil {
			return err
		}
	}
	return nil
}

// scanReach is how many blocks a scan may read after its range, in each level. It may fail if one is unreadable.
const scanReach = 2 * overshootBlocks

// salvageRange salvages the blocks that may hold keys from ≤ key ≤ to, and so many blocks after them.
func (t *Table) salvageRange(from, to []byte, reach int, job salvageJob) error {
	db := t.use()
	defer db.release()
	job.inUse = true
	job.wanted = func(f indexedFile, i int) bool {
		_, last := f.rangeOf(blockRun{i, i}).Range()
		return bytes.Compare(last, from) >= 0 && (i < reach || bytes.Compare(f.firstKey(i-reach), to) <= 0)
	}
	var left Unreadable
	for _, files := range db.latestFiles().levels {
		for _, f := range filesFrom(files, from) {
			if err := left.absorb(t.opts.salvager.salvage(f.name, job)); err != nil && db.manifest.has(f.id) {
				return err
			}
			if bytes.Compare(f.first, to) > 0 {
				break
			}
		}
	}
	return left.orNil()
}

// verifyFile checks all of a table file, and salvages it if it is damaged.
func (o *Options) verifyFile(name string, job salvageJob) error {
	err := withTable(name, (*table.Table).VerifyChecksum)
	if !errors.Is(err, record.ErrCorrupt) {
		return err
	}
	job.wanted = func(indexedFile, int) bool { return true }
	if err := o.salvager.salvage(name, job); err != nil {
		return err
	}
	return withTable(name, (*table.Table).VerifyChecksum)
}

// prepareFile checks the parts of a file that a start reads: its index, its last block, and the node's own rows with
// the block in which a scan of them may end.
func (o *Options) prepareFile(name string) error {
	open := func() error { return withTable(name, func(*table.Table) error { return nil }) }
	failure := open()   // first, because it loads the index with read-ahead
	if failure != nil { // that read-ahead may have put sound sectors into one folio with a bad one
		medium.Forget(name, 0, medium.Whole)
	}
	ownRows := func(f indexedFile, i int) bool { return !f.rangeOf(blockRun{max(0, i-1), i}).onlyRecords() }
	err := o.salvager.salvage(name, salvageJob{wanted: ownRows})
	// A copy may lack further sectors, which only a start can keep for a retry.
	if err == nil && originalOf(name) != name {
		err = o.verifyFile(name, salvageJob{})
	}
	if err != nil || failure == nil {
		return err
	}
	return open()
}

// salvage removes the damage from the index of a file, and from the blocks that the job wants.
func (s *salvager) salvage(name string, job salvageJob) error {
	var suspects []blockRun
	find := func(f indexedFile) (err error) {
		suspects, err = f.suspects(job.wanted)
		return err
	}
	if err := withIndex(name, find); len(suspects) == 0 && !errors.Is(err, errBadIndex) {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	blocks := func(f indexedFile) error {
		err := find(f) // another goroutine may have been first
		var left Unreadable
		for _, run := range suspects {
			if err == nil {
				err = left.absorb(s.salvageRun(job, f, run))
			}
		}
		if err != nil {
			return err
		}
		return left.orNil()
	}
	if err := withIndex(name, blocks); !errors.Is(err, errBadIndex) {
		return err
	}
	if err := s.salvageIndex(name, job.inUse); err != nil {
		return err
	}
	return withIndex(name, blocks)
}

var errBadIndex = fmt.Errorf("%w: %w: unreadable index", record.ErrCorrupt, ErrDamaged)

// withIndex calls use with a file and its verified index.
func withIndex(name string, use func(indexedFile) error) error {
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
		return use(indexedFile{f, index})
	})
}
