package badgertable

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"runtime/debug"
	"slices"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/y"
)

// An estimate of the garbage reads sampleBytes at the first keys of up to sampleFiles files.
const sampleFiles, sampleBytes = 64, 128 << 10

// spaceRecord is the first byte of the keys of records. Pieces come before them, and only the store's state after.
const spaceRecord = 'r'

// Pass is the caller's control over Reclaim.
type Pass struct {
	// Apply is Table.Apply under the caller's lock.
	Apply func(...Row) error
	// Enough reports whether to end, with ErrStopped, before a step that reads so many bytes. fresh is set if the step
	// would merge rows that arrived after the pass began.
	Enough func(fresh bool, bytes int64) bool
	// Rest follows each step, while no lock is held and Badger's own compactions run. It returns false to end.
	Rest func(bytes int64) bool
}

// Garbage estimates how many bytes of the table are deleted or superseded rows. Keys are spread over partitions by
// their hash, so a few ranges represent the table.
func (t *Table) Garbage(rest func(bytes int64) bool) (garbage, size int64, err error) {
	db := t.use()
	defer db.release()
	measure := func(from []byte, limit, represented int64) error {
		share, err := db.deadShare(from, limit)
		garbage, size = garbage+int64(share*float64(represented)), size+represented
		if !rest(limit) {
			return ErrStopped
		}
		return err
	}
	// Files of level 0 span all keys, so one longer range represents them.
	top := db.Levels()[0].Size
	err = measure([]byte{spacePieces}, top/8, top)
	files := slices.DeleteFunc(db.Tables(), func(f badger.TableInfo) bool { return f.Level == 0 })
	for group := range slices.Chunk(files, len(files)/sampleFiles+1) {
		var represented int64
		for _, f := range group {
			represented += int64(f.OnDiskSize)
		}
		if err == nil {
			err = measure(y.ParseKey(group[len(group)/2].Left), sampleBytes, represented)
		}
	}
	return garbage, size, err
}

// deadShare reads all versions of about limit bytes of records, and returns the share that a compaction would drop.
func (db *database) deadShare(from []byte, limit int64) (share float64, err error) {
	txn := db.NewTransaction(false)
	defer db.discard(txn)
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() { err = db.panicked(recover()) }()
	it := txn.NewIterator(badger.IteratorOptions{AllVersions: true})
	defer it.Close()
	var key []byte
	var dead, all int64
	for it.Seek(from); it.Valid(); it.Next() {
		item := it.Item()
		older := bytes.Equal(item.Key(), key)
		if !older && all >= limit || item.Key()[0] > spaceRecord {
			break
		}
		n := item.KeySize() + item.ValueSize() + rowOverhead
		if older || item.IsDeletedOrExpired() {
			dead += n
		}
		key, all = append(key[:0], item.Key()...), all+n
	}
	return float64(dead) / float64(max(all, 1)), nil
}

// Reclaim returns the space of deleted and superseded rows, for which it may rewrite the whole table.
func (t *Table) Reclaim(p Pass) error {
	db := t.use()
	defer db.release()
	for again := true; again; again = db.onlyLevelZero() {
		if err := t.flushMemTable(db, p); err != nil {
			return err
		}
		if !p.Rest(t.opts.MemTableBytes) {
			return ErrStopped
		}
	}
	// Flatten suspends Badger's own compactions, so a rest inside it could stall writers. Each call takes one step.
	for first := true; ; first = false {
		var read int64
		stepped := false
		err := db.flatten(func(fresh bool) bool {
			if stepped {
				return true
			}
			read = db.nextStep()
			stepped = !p.Enough(fresh && !first, read)
			return !stepped
		})
		if !stepped || !p.Rest(read) || !errors.Is(err, ErrStopped) {
			return err
		}
	}
}

// onlyLevelZero reports whether Flatten would do nothing: it leaves a single level alone unless that is over its limit.
// The store's own rows keep a lower level occupied after the first compaction, so this occurs only in a young table.
func (db *database) onlyLevelZero() bool {
	levels := db.Levels()
	return levels[0].NumTables <= db.Opts().NumLevelZeroTables &&
		!slices.ContainsFunc(levels[1:], func(l badger.LevelInfo) bool { return l.NumTables > 0 })
}

// nextStep returns how many bytes the next step of Flatten reads. That merges all of level 0, or else the oldest file
// of the highest level, with the files below that it overlaps.
func (db *database) nextStep() (read int64) {
	if levels := db.Levels(); levels[0].NumTables > 0 {
		base := slices.IndexFunc(levels, func(l badger.LevelInfo) bool { return l.IsBaseLevel })
		return levels[0].Size + levels[base].Size
	}
	files := db.Tables()
	top := slices.MinFunc(files, func(a, b badger.TableInfo) int {
		return cmp.Or(cmp.Compare(a.Level, b.Level), cmp.Compare(a.MaxVersion, b.MaxVersion))
	})
	for _, f := range files {
		overlaps := y.CompareKeys(f.Left, top.Right) <= 0 && y.CompareKeys(f.Right, top.Left) >= 0
		if overlaps && f.Level <= top.Level+1 {
			read += int64(f.OnDiskSize)
		}
	}
	return read
}

// fillKey is a row that fills a memtable: Badger has no other way to have it written to a table file.
const fillKey = "sfill"

// flushMemTable brings all rows into table files. Its commits also move the shared view past them, which would keep
// their older versions alive.
func (t *Table) flushMemTable(db *database, p Pass) error {
	if p.Enough(false, 2*t.opts.MemTableBytes) {
		return ErrStopped
	}
	fill := Row{Key: []byte(fillKey), Value: make([]byte, t.pieceLen)}
	for range t.opts.MemTableBytes/int64(t.pieceLen) + 1 {
		if err := p.Apply(fill); err != nil {
			return err
		}
	}
	if err := p.Apply(Row{Key: fill.Key, Delete: true}); err != nil {
		return err
	}
	for logs, tries := 2, 0; logs > 1; tries++ { // of memtables: one is being filled, the others are on their way
		if tries == 600 {
			return fmt.Errorf("%d memtables are not written yet", logs-1)
		}
		if p.Enough(false, 0) {
			return ErrStopped
		}
		time.Sleep(100 * time.Millisecond)
		all, err := filepath.Glob(filepath.Join(db.dir, "*.mem"))
		if err != nil {
			return err
		}
		logs = len(all)
	}
	return nil
}

// flatten is Badger's Flatten, which enough can end. By itself that ends only when all rows are in one level, and each
// step takes the newest first. While others write, it would go on forever with Badger's own compactions suspended.
// Between two steps it holds no lock and calls the logger, where a panic ends it.
func (db *database) flatten(enough func(fresh bool) bool) (err error) {
	defer func() {
		if cause := recover(); cause == ErrStopped {
			err = ErrStopped
		} else if cause != nil {
			panic(cause)
		}
	}()
	step := func() {
		if enough(db.Levels()[0].NumTables > 0) {
			panic(ErrStopped)
		}
	}
	db.step.Store(&step)
	defer db.step.Store(nil)
	return db.Flatten(1)
}
