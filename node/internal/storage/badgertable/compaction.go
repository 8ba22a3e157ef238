package badgertable

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"

	"kai/node/internal/base/limits"
	"kai/node/record"
)

const (
	// compactionTries is how many compactions in a row may fail before the table does.
	compactionTries = 10
	// compactionPause follows a failed compaction. Badger would try again twenty times a second.
	compactionPause = time.Second
)

// compactions has what the running compactions have announced to the logger.
type compactions struct {
	mu sync.Mutex
	// totals are by the goroutine of the compaction. That starts the subcompactions, which make the announcements,
	// and later proposes the change. Nothing else connects the two.
	totals map[string]compactionTotals
	failed int // since the last success
}

// compactionTotals is the number of files that a compaction has built, and of the rows that it has read.
type compactionTotals struct{ files, rows uint64 }

// goroutines returns the numbers of the calling goroutine and of the one that started it.
func goroutines() (own, parent string) {
	stack := debug.Stack()
	_, created, _ := bytes.Cut(stack, []byte("\ncreated by "))
	number := func(text []byte) string {
		_, text, _ = bytes.Cut(text, []byte("goroutine "))
		return string(text[:len(text)-len(bytes.TrimLeft(text, "0123456789"))])
	}
	return number(stack), number(created)
}

// announce is called by a subcompaction that has read rows for one file. There is no file if it has kept none.
func (c *compactions) announce(kept, skipped uint64) {
	_, compaction := goroutines()
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.totals[compaction]
	c.totals[compaction] = compactionTotals{files: t.files + min(kept, 1), rows: t.rows + kept + skipped}
}

// take returns and forgets the totals of the calling compaction.
func (c *compactions) take() compactionTotals {
	compaction, _ := goroutines()
	c.mu.Lock()
	defer c.mu.Unlock()
	defer delete(c.totals, compaction)
	return c.totals[compaction]
}

// ended notes the result of a compaction, and returns how many have failed in a row.
func (c *compactions) ended(ok bool) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failed++; ok {
		c.failed = 0
	}
	return c.failed
}

// checkCompaction returns an error unless the calling compaction may replace its inputs.
func (db *database) checkCompaction(inputs, outputs []uint64) error {
	built := db.compactions.take()
	if err := db.opts.failure.get(); err != nil {
		return err
	}
	for _, id := range inputs {
		if name := table.NewFilename(id, db.dir); originalOf(name) != name {
			return errProvisional
		}
	}
	// Badger drops the error of an output that it could not create, fill or sync, and proposes the others.
	if uint64(len(outputs)) != built.files {
		err := fmt.Errorf("only %d of the %d files of a compaction could be written, so its input is kept; "+
			"check the disk, its free space and its inodes", len(outputs), built.files)
		if db.opts.CheckDescriptors != nil {
			err = errors.Join(err, db.opts.CheckDescriptors())
		}
		return err
	}
	return db.checkRowsRead(inputs, built.rows)
}

// checkRowsRead returns an error unless the inputs have so many rows. Badger takes a block that fails its checksum for
// the end of its file. Such a block is set aside, so that the next attempt succeeds.
func (db *database) checkRowsRead(inputs []uint64, read uint64) error {
	var names []string
	var rows uint64
	for _, id := range inputs {
		names = append(names, table.NewFilename(id, db.dir))
		err := withTable(names[len(names)-1], func(t *table.Table) error {
			rows += uint64(t.KeyCount())
			return nil
		})
		if errors.Is(err, record.ErrCorrupt) {
			err = cmp.Or(db.opts.verifyFile(names[len(names)-1], forCompaction),
				errors.New("a compaction has met damage"))
		}
		if err != nil {
			return err
		}
	}
	if rows == read {
		return nil
	}
	for _, name := range names {
		if err := db.opts.verifyFile(name, forCompaction); err != nil {
			return err
		}
	}
	// A memtable that was flushed again after a crash leaves the same rows in two files, and a merge reads them once.
	rows, err := countMerged(names, nil)
	if err == nil && rows != read {
		err = fmt.Errorf("a compaction has read %d of %d rows, and was abandoned; check the disk", read, rows)
	}
	return err
}

var forCompaction = salvageJob{inUse: true, compacting: true}

// countMerged returns the number of distinct rows in the named files and the open ones.
func countMerged(names []string, open []y.Iterator) (rows uint64, err error) {
	if len(names) == 0 {
		merged := table.NewMergeIterator(open, false)
		defer func() { _ = merged.Close() }()
		for merged.Rewind(); merged.Valid(); merged.Next() {
			rows++
		}
		return rows, nil
	}
	var rest error // which is not this file's fault
	err = withTable(names[0], func(t *table.Table) error {
		rows, rest = countMerged(names[1:], append(slices.Clip(open), t.NewIterator(table.NOCACHE)))
		return nil
	})
	return rows, errors.Join(err, rest)
}

// compactionFailed is called by a compaction that has failed, and delays the next. After a failure of the table, that
// waits until the table is closed.
func (db *database) compactionFailed(err error) {
	db.compactions.take()
	switch {
	case errors.Is(err, record.ErrCorrupt):
		db.opts.failure.set(fmt.Errorf("%w: %w", ErrDamaged, err))
	case errors.Is(err, errProvisional) && !db.closing.Load(): // a Close may be waiting for room in level 0
	case !limits.OutOfFiles(err) && db.compactions.ended(false) >= compactionTries:
		db.opts.failure.set(fmt.Errorf("%d compactions in a row have failed, without loss of data: %w",
			compactionTries, err))
	}
	// Close and Flatten both wait for the compactors.
	for began := time.Now(); !db.closing.Load() && db.step.Load() == nil; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) >= compactionPause && db.opts.failure.get() == nil {
			return
		}
	}
}
