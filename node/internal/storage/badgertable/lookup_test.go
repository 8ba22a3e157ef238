package badgertable

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/record"
)

// uncached opens a table with small memtables and files that is always read with pread.
func uncached(t testing.TB, dir string, compactors int) (*Table, *database) {
	o := filled(Options{Dir: dir, MemTableBytes: 64 << 10, TableMemoryBytes: 1})
	bo := badgerOptions(dir, &o).WithNumCompactors(compactors).WithBaseTableSize(32 << 10).WithBaseLevelSize(64 << 10)
	return started(t, o, bo)
}

// relist lists the files now.
func relist(db *database) *fileList {
	db.blocks.listing.Lock()
	defer db.blocks.listing.Unlock()
	list := db.listFiles(db.blocks.files.Load())
	db.blocks.files.Store(list)
	return list
}

// spansBlocks reports whether a file has a key whose versions fill more than two blocks.
func spansBlocks(list *fileList) bool {
	for _, f := range slices.Concat(list.levels...) {
		index, err := f.blocks()
		for i := 2; err == nil && i < index.OffsetsLength(); i++ {
			if bytes.Equal(index.firstKey(i-2), index.firstKey(i)) {
				return true
			}
		}
	}
	return false
}

// The lists are of any age, and an open transaction makes compactions keep old versions for a while.
func TestLookupsAgreeWithBadger(t *testing.T) {
	table, db := uncached(t, t.TempDir(), 0)
	r := rand.New(rand.NewPCG(1, 2))
	key := func(i int) []byte { return fmt.Appendf(nil, "r%d", i) } // some are prefixes of others
	const keys = 600
	var fromFiles, deleted, referred, spanning int
	old := db.NewTransaction(false)
	for round := range 400 {
		rows := []Row{{Key: key(r.IntN(2)), Value: bytes.Repeat([]byte{byte(round)}, 3000)}}
		for range 12 {
			row := Row{Key: key(r.IntN(keys)), Delete: r.IntN(4) == 0}
			if size := []int{0, 10, 100, 100, 100, 700, 700, 4000}[r.IntN(8)]; !row.Delete { // the largest is split
				row.Value = bytes.Repeat([]byte{byte(round)}, size)
			}
			rows = append(rows, row)
		}
		if err := table.Apply(rows); err != nil {
			t.Fatal(err)
		}
		if round == 250 {
			old.Discard()
		}
		if db.Levels()[0].NumTables >= table.opts.level0Tables() {
			if err := db.Flatten(1); err != nil {
				t.Fatal(err)
			}
		}
		if round%7 == 0 {
			relist(db).expires = time.Now().Add(time.Hour)
			if spansBlocks(db.blocks.files.Load()) {
				spanning++
			}
		}
		for i := range 100 {
			k := key([]int{i, r.IntN(keys + 50)}[min(i/2, 1)])
			want, wanted, err := table.askBadger(db, []byte("dst"), k, 0)
			if err != nil {
				t.Fatal(err)
			}
			got, found, err := table.Get([]byte("dst"), k)
			if err != nil || found != wanted || !bytes.Equal(got, want) {
				t.Fatalf("round %d, %s: %.8q, %t, %v; Badger has %.8q, %t", round, k, got, found, err, want, wanted)
			}
			switch _, found, err := db.readFiles(db.blocks.files.Load(), nil, k); {
			case err != nil:
				referred++
			case found:
				fromFiles++
			default:
				deleted++
			}
		}
	}
	if min(fromFiles, deleted, referred) < 1000 || spanning == 0 {
		t.Errorf("%d found in files, %d absent, %d referred to Badger; versions spanned blocks %d times",
			fromFiles, deleted, referred, spanning)
	}
}

func TestLookupsDuringCompactions(t *testing.T) {
	table, db := uncached(t, t.TempDir(), 2)
	var acknowledged [2000]atomic.Int64
	var stop atomic.Bool
	var readers sync.WaitGroup
	defer readers.Wait()
	defer stop.Store(true)
	for range 2 {
		readers.Go(func() {
			for !stop.Load() {
				i := rand.IntN(len(acknowledged))
				least, version := acknowledged[i].Load(), int64(0)
				value, found, err := table.Get(nil, fmt.Appendf(nil, "r%d", i))
				if found {
					_, err = fmt.Sscan(string(value), &version)
				}
				if err != nil || version < least {
					t.Errorf("key %d has version %d after %d: %v", i, version, least, err)
					return
				}
				if i == 0 {
					relist(db)
				}
			}
		})
	}
	for version := int64(1); version <= 300; version++ {
		written := rand.Perm(len(acknowledged))[:40]
		var rows []Row
		for _, i := range written {
			rows = append(rows, Row{Key: fmt.Appendf(nil, "r%d", i), Value: fmt.Appendf(nil, "%150d", version)})
		}
		if err := table.Apply(rows); err != nil {
			t.Fatal(err)
		}
		for _, i := range written {
			acknowledged[i].Store(version)
		}
	}
}

// inFiles returns a table whose rows are all in files.
func inFiles(t *testing.T, rows []Row) (*Table, *database) {
	dir := t.TempDir()
	table, _ := uncached(t, dir, 0)
	if err := errors.Join(table.Apply(rows), table.Close()); err != nil {
		t.Fatal(err)
	}
	return uncached(t, dir, 0)
}

func TestDamagedBlockIsNotAbsent(t *testing.T) {
	rows := numberedRows(0, 500)
	table, db := inFiles(t, rows)
	row := rows[250]
	f := slices.Concat(relist(db).levels...)
	i := slices.IndexFunc(f, func(f *tableFile) bool {
		data, _ := os.ReadFile(f.name)
		return bytes.Contains(data, row.Value)
	})
	index, err := f[i].blocks()
	if err != nil {
		t.Fatal(err)
	}
	from, to := index.span(index.blocksOf(row.Key))
	file, err := os.OpenFile(f[i].name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	flip := func(at int) {
		var b [1]byte
		_, readErr := file.ReadAt(b[:], int64(at))
		_, writeErr := file.WriteAt([]byte{b[0] ^ 0x10}, int64(at))
		if err := errors.Join(readErr, writeErr); err != nil {
			t.Fatal(err)
		}
	}
	for at := from; at < to; at++ {
		flip(at)
		value, found, err := table.Get(nil, row.Key)
		if !errors.Is(err, record.ErrCorrupt) || found {
			t.Fatalf("byte %d of %d: %.20q, %t, %v", at-from, to-from, value, found, err)
		}
		flip(at)
	}
	flip(from + 100)
	if err := table.Apply([]Row{{Key: row.Key, Value: []byte("repaired")}}); err != nil {
		t.Fatal(err)
	}
	if value, _, err := table.Get(nil, row.Key); string(value) != "repaired" {
		t.Errorf("after a repair: %q, %v", value, err)
	}
}

// Badger truncates the files that it replaces, while a list still has them.
func TestReplacedFileIsNotDamage(t *testing.T) {
	rows := numberedRows(0, 500)
	table, db := inFiles(t, rows)
	list := relist(db)
	if _, found, err := db.readFiles(list, nil, rows[0].Key); !found {
		t.Fatal(err)
	}
	dropFiles(t, table)
	for _, row := range []Row{rows[0], rows[499]} {
		if _, _, err := db.readFiles(list, nil, row.Key); !errors.Is(err, errAskBadger) {
			t.Errorf("%s: %v", row.Key, err)
		}
		// A fault or a failed system call would allocate its error.
		if n := testing.AllocsPerRun(10, func() { _, _, _ = db.readFiles(list, nil, row.Key) }); n > 1 {
			t.Errorf("%s: the replaced file is searched again, with %v allocations", row.Key, n)
		}
	}
}

func TestKeptDescriptorsAreBounded(t *testing.T) {
	rows := numberedRows(0, 500)
	table, db := inFiles(t, rows)
	known := map[uint64]*tableFile{}
	for id := range uint64(maxKeptFiles) {
		known[1<<32+id] = &tableFile{kept: os.Stdin}
	}
	full := &fileList{}
	full.add(db.dir, db.Tables(), known)
	for _, f := range slices.Concat(full.levels...) {
		if f.kept != nil {
			t.Errorf("%s stays open beyond the bound", f.name)
		}
	}
	if value, _, err := db.readFiles(full, nil, rows[0].Key); !bytes.Equal(value, rows[0].Value) {
		t.Errorf("without a kept descriptor: %q, %v", value, err)
	}
	list := relist(db)
	if err := table.Close(); err != nil {
		t.Fatal(err)
	}
	for _, f := range slices.Concat(list.levels...) {
		if err := f.kept.Close(); !errors.Is(err, os.ErrClosed) {
			t.Errorf("%s after Close: %v", f.name, err)
		}
	}
}
