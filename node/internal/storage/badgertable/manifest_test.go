package badgertable

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/pb"
	"google.golang.org/protobuf/proto"

	"kai/node/internal/test/testwait"
)

// At each start, Badger reads the manifest that this package writes.
func TestBadgerReadsTheManifest(t *testing.T) {
	table, db, want := dueTable(t)
	if err := errors.Join(db.Flatten(1), table.Close()); err != nil {
		t.Fatal(err)
	}
	plain, err := badger.Open(db.Opts().WithLogger(nil))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = plain.Close() }()
	if n := countRecords(plain); n != len(want) || plain.Levels()[0].NumTables != 0 {
		t.Errorf("%d of %d records in %+v", n, len(want), plain.Levels())
	}
}

func countRecords(db *badger.DB) (n int) {
	txn := db.NewTransaction(false)
	defer txn.Discard()
	it := txn.NewIterator(badger.IteratorOptions{Prefix: []byte("r")})
	defer it.Close()
	for it.Rewind(); it.Valid(); it.Next() {
		n++
	}
	return n
}

// While it is unknown which manifest a crash would leave, both the inputs and the outputs must stay.
func TestUncertainManifestKeepsAllFiles(t *testing.T) {
	table, db, want := dueTable(t)
	name := filepath.Join(db.dir, badger.ManifestFilename)
	if err := os.Rename(name, name+".old"); err != nil {
		t.Fatal(err)
	}
	remove, done := obstruct(t, name), make(chan error, 1)
	go func() { done <- db.Flatten(1) }()
	t.Log(<-db.refused)
	for _, survivor := range []string{badger.ManifestFilename + ".old", nextManifestName} {
		var dir string
		testwait.Until(t, "a copy is made between two attempts", func() bool {
			dir = copyDir(t, db.dir)
			info, err := os.Stat(filepath.Join(dir, survivor))
			return err == nil && info.Size() > 0
		})
		manifest := filepath.Join(dir, badger.ManifestFilename)
		if err := errors.Join(os.Remove(manifest), os.Rename(filepath.Join(dir, survivor), manifest)); err != nil {
			t.Fatal(err)
		}
		o := filled(Options{Dir: dir, MemTableBytes: table.opts.MemTableBytes})
		next, _ := started(t, o, badgerOptions(dir, &o).WithNumCompactors(0))
		checkTable(t, next, want)
	}
	remove()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	checkAfterKill(t, table, want)
}

func TestProposalAfterAnIncompleteOneIsRefused(t *testing.T) {
	f, err := openProposals(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	changes, _ := proto.Marshal(&pb.ManifestChangeSet{Changes: []*pb.ManifestChange{{Id: 7}}})
	frame := appendFrame(nil, changes)
	for _, written := range [][]byte{slices.Concat(frame[:9], frame), frame} {
		if _, err := f.Write(written); err != nil {
			t.Fatal(err)
		}
		if got, err := takeProposal(f); (err == nil && len(got) == 1) != bytes.Equal(written, frame) {
			t.Errorf("%x: %v, %v", written, got, err)
		}
	}
}

// Badger would take the table for empty, and delete its files.
func TestLostManifestDeletesNoFile(t *testing.T) {
	table, db, _ := dueTable(t)
	if err := table.Close(); err != nil {
		t.Fatal(err)
	}
	name := filepath.Join(db.dir, badger.ManifestFilename)
	for _, lose := range []func() error{
		func() error { return os.Truncate(name, 55) },
		func() error { return os.Truncate(name, int64(len(manifestHeader))) },
		func() error { return os.Remove(name) },
	} {
		if err := lose(); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(table.opts); !errors.Is(err, ErrDamaged) {
			t.Fatal(err)
		}
		if files, _ := filepath.Glob(filepath.Join(db.dir, "*.sst")); len(files) != table.opts.level0Tables()+1 {
			t.Fatalf("%d files are left", len(files))
		}
	}
}

// Badger's Open would wait for a compaction, which waits until Open has returned.
func TestOpensWithLevel0AndAllMemTablesFull(t *testing.T) {
	table, db := withoutCompactors(t)
	done := make(chan error, 1)
	go func() { done <- table.Apply(numberedRows(0, 25_000)) }()
	defer compactUntil(t, db, done)
	testwait.Until(t, "a commit waits for a compaction", func() bool {
		return db.Levels()[0].NumTables >= db.Opts().NumLevelZeroTablesStall &&
			len(*db.manifest.tables.Load()) > db.Opts().NumLevelZeroTablesStall &&
			waitsIn("sync.(*Cond).Wait", "ensureRoom")
	})
	next, err := openBadger(copyDir(t, db.dir), filled(Options{MemTableBytes: table.opts.MemTableBytes}))
	if err != nil {
		t.Fatal(err)
	}
	row := numberedRows(0, 1)[0]
	if value, _, err := next.Get(nil, row.Key); !bytes.Equal(value, row.Value) || next.Close() != nil {
		t.Errorf("%q, %v", value, err)
	}
}
