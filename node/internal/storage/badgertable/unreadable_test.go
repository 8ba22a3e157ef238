//go:build linux

package badgertable

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/ristretto/v2/z"

	"kai/node/record"
)

// TestUnreadableTableFile: files are mapped, so a sector that the disk cannot read any more is a signal for whoever
// comes to it, not an error. It must not end the process, or the daily check, which is to find it, would; and every
// start after that. A file cut while it is mapped gives the same signal.
func TestUnreadableTableFile(t *testing.T) {
	table, opts := newBadger(t)
	key := []byte("rkey")
	if err := table.Apply([]Row{{Key: key, Value: make([]byte, 100_000)}}); err != nil { // split, so Apply reads
		t.Fatal(err)
	}
	table = reopened(t, table, opts)
	files, err := filepath.Glob(filepath.Join(opts.Dir, "table", "*.sst"))
	if err != nil || len(files) != 1 {
		t.Fatal(files, err)
	}
	whole, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(files[0], 0); err != nil {
		t.Fatal(err)
	}
	if _, _, err := table.Get(nil, key); !errors.Is(err, record.ErrCorrupt) {
		t.Errorf("get: %v", err)
	}
	err = table.Scan([]byte("r"), []byte("s"), func(_, _ []byte) error { return nil })
	if !errors.Is(err, record.ErrCorrupt) {
		t.Errorf("scan: %v", err)
	}
	if err := table.Verify(unpaced); !errors.Is(err, record.ErrCorrupt) {
		t.Errorf("verify: %v", err)
	}
	if err := table.Apply([]Row{{Key: key, Delete: true}}); err != nil {
		t.Errorf("purge: %v", err)
	}
	if err := os.WriteFile(files[0], whole, 0o600); err != nil { // for Badger, which closes it
		t.Fatal(err)
	}
	if err := table.Close(); err != nil {
		t.Error(err)
	}
}

// TestCompactionMeetsUnreadableFile: a compaction of Badger's that comes to a sector that the disk cannot read ends the
// process, and after each start the next one. So a start after that reads the whole table first, and says what is
// wrong.
func TestCompactionMeetsUnreadableFile(t *testing.T) {
	const name = "KAI_TEST_UNREADABLE"
	compact := func(table *Table) {
		if err := table.db.Flatten(1); err != nil {
			t.Fatal(err)
		}
	}
	if dir := os.Getenv(name); dir != "" { // the process that ends
		opts := filled(Options{Dir: dir, MemTableBytes: 1 << 20})
		table := openedBadger(t, opts)
		files, _ := table.files()
		for _, file := range files {
			if err := os.Truncate(file, 0); err != nil {
				t.Fatal(err)
			}
		}
		compact(table)
		return
	}
	table, opts := newBadger(t)
	full := opts.level0Tables() + 2
	for i := range full + 1 {
		if i == full {
			compact(table)
		}
		if err := table.Apply([]Row{{Key: fmt.Appendf(nil, "rkey%d", i%6), Value: make([]byte, 20_000)}}); err != nil {
			t.Fatal(err)
		}
		table = reopened(t, table, opts)
	}
	files, err := table.files()
	if err != nil || len(files) != 2 {
		t.Fatal(files, err)
	}
	if err := table.Close(); err != nil {
		t.Fatal(err)
	}
	whole := map[string][]byte{}
	for _, file := range files {
		if whole[file], err = os.ReadFile(file); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), name+"="+opts.Dir)
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "SIGBUS") {
		t.Fatalf("%v: %s", err, out)
	}
	write := func(missing int) { // a start cannot salvage a file that is cut
		for file, b := range whole {
			if err := os.WriteFile(file, b[:len(b)-missing], 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	write(1000)
	if lastWords(opts.Dir) == nil { // a start that is killed before it has read the table
		t.Error("nobody was blamed")
	}
	for range 2 {
		if table, err := Open(opts); !errors.Is(err, ErrDamaged) {
			t.Errorf("%v", err)
			if err == nil {
				_ = table.Close()
			}
		}
	}
	if err := os.WriteFile(files[0], whole[files[0]], 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(opts); !errors.Is(err, ErrDamaged) {
		t.Error(err)
	}
	if words := lastWords(opts.Dir); !bytes.Contains(words, found(files[0])) || bytes.Contains(words, found(files[1])) {
		t.Error("the next start does not know which file is whole")
	}
	write(0) // it was something else
	if err := openedBadger(t, opts).Close(); err != nil {
		t.Error(err)
	}
}

// Nor does a start end the process when it comes to a log of Badger's that the disk cannot read.
func TestUnreadableMemtableLog(t *testing.T) {
	f, err := os.CreateTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	read := func(badger.Options) (*badger.DB, error) {
		m, err := z.OpenMmapFileUsing(f, 8192, true)
		if !errors.Is(err, z.NewFile) {
			t.Fatal(err)
		}
		defer func() { _ = z.Munmap(m.Data) }()
		if err := f.Truncate(0); err != nil {
			t.Fatal(err)
		}
		return nil, fmt.Errorf("read %d", m.Data[5000])
	}
	if _, err := faultless(read, badger.Options{}); !errors.Is(err, record.ErrCorrupt) {
		t.Error(err)
	}
}
