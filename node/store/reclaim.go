package store

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"
)

// reclaimer is a Table that gives back the room of what was purged only as other rows come after it. It is optional.
type reclaimer interface {
	// reclaim gives it back at once, for which it may rewrite all that it has. apply is Apply, one call at a time. enough is asked before each step whether to end, with
	// errEnough, and is told whether new rows have to be dealt with first.
	reclaim(apply func(...Row) error, enough func(fresh bool) bool) error
}

var errEnough = errors.New("store: compaction stopped")

// reclaimEvery is how often it is looked whether a full disk has room to be given back; reclaimRest how many times as long as that takes the table is left alone afterwards.
// reclaimStep is how many memtables' worth a step of it may write before it gives anything back.
const (
	reclaimEvery = 5 * time.Second
	reclaimRest  = 3
	reclaimStep  = 8
)

// reclaimLoop has the table give back what purged records took when the disk is full: the writes are refused that would have it do so.
func (s *Store) reclaimLoop(stop <-chan struct{}) {
	r, ok := s.table.(reclaimer)
	if !ok {
		return
	}
	reclaimed := int64(-1) // nobody knows of an earlier life
	for rest := reclaimEvery; ; {
		select {
		case <-time.After(rest):
		case <-s.abort:
			return
		case <-stop:
			return
		}
		rest = reclaimEvery
		purged := s.counts.purged.Load() + s.counts.deleted.Load()
		step := reclaimStep * s.opts.MemTableBytes
		if purged == reclaimed || !s.noSpace.Load() || s.failed() != nil || !s.roomFor(step) {
			continue
		}
		started := time.Now()
		err := r.reclaim(func(rows ...Row) error {
			s.applyMu.Lock()
			defer s.applyMu.Unlock()
			if err := s.table.Apply(rows); err != nil {
				return s.fail("write to the table", err)
			}
			return nil
		}, func(fresh bool) bool {
			select {
			case <-s.abort:
				return true
			case <-stop:
				return true
			default:
				return fresh && !s.noSpace.Load() || !s.roomFor(step)
			}
		})
		took := time.Since(started)
		rest = max(rest, reclaimRest*took)
		if errors.Is(err, errEnough) {
			continue // with the rest, once the disk is full again
		}
		if err != nil {
			s.log.Warn("store_space_not_reclaimed", "error", err, "fix", "check the disk and its free space")
			continue
		}
		reclaimed = purged
		s.log.Info("store_space_reclaimed", "duration", took)
	}
}

// fillKey is a row that fills a memtable: Badger has no other way to have it written to a table file.
const fillKey = "sfill"

// reclaim implements reclaimer.
func (t *BadgerTable) reclaim(apply func(...Row) error, enough func(fresh bool) bool) error {
	db := t.use()
	defer db.release()
	for range t.opts.MemTableBytes/int64(t.pieceLen) + 1 {
		if err := apply(Row{Key: []byte(fillKey), Value: make([]byte, t.pieceLen)}); err != nil {
			return err
		}
	}
	if err := apply(Row{Key: []byte(fillKey), Delete: true}); err != nil {
		return err
	}
	for logs, tries := 2, 0; logs > 1; tries++ { // of memtables: one is being filled, the others are on their way
		if tries == 600 {
			return fmt.Errorf("%d memtables are not written yet", logs-1)
		}
		if enough(false) {
			return errEnough
		}
		time.Sleep(100 * time.Millisecond)
		all, err := filepath.Glob(filepath.Join(db.dir, "*.mem"))
		if err != nil {
			return err
		}
		logs = len(all)
	}
	return db.flatten(enough)
}

// flatten is Badger's Flatten, with an end. By itself that ends when all is in one level, and each of its steps takes the newest rows first: while others write it goes on for ever, with Badger's
// own compactions at rest, and one level grows until writers wait. Between two steps it holds no lock, and tells the logger of the next one: there a panic ends it.
func (db *database) flatten(enough func(fresh bool) bool) (err error) {
	defer func() {
		if cause := recover(); cause == errEnough {
			err = errEnough
		} else if cause != nil {
			panic(cause)
		}
	}()
	step := func() {
		if enough(db.Levels()[0].NumTables > 0) {
			panic(errEnough)
		}
	}
	db.step.Store(&step)
	defer db.step.Store(nil)
	db.share(nil) // it keeps what the last commit replaced
	return db.Flatten(1)
}

// flattens reports whether Badger says by format that a step of Flatten begins.
func flattens(format string) bool { return strings.HasPrefix(format, "Attempting to compact") }
