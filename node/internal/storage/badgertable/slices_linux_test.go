package badgertable

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/ristretto/v2/z"

	"kai/node/internal/test/testwait"
)

// areas returns the sizes of the writable memory areas of the files that have name in their path.
func areas(t *testing.T, name string) (sizes []uintptr) {
	t.Helper()
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(maps)) {
		var m memoryMap
		if _, err := fmt.Sscanf(line, "%x-%x rw-s", &m.start, &m.end); err == nil && strings.Contains(line, name) {
			sizes = append(sizes, m.end-m.start)
		}
	}
	return sizes
}

// realDir returns a temporary directory by the name that the kernel reports.
func realDir(t *testing.T) string {
	t.Helper()
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// When this test fails after an upgrade, Badger or package unix maps files in another way.
func TestBadgerSyncsTableFilesInSlices(t *testing.T) {
	own := openedBadger(t, filled(Options{Dir: realDir(t), MemTableBytes: minMemTable}))
	defer func() { _ = own.Close() }()
	own.since = slowSync
	db := own.db
	for i := range 50 {
		if err := own.Apply([]Row{{Key: fmt.Appendf(nil, "r%d", i), Value: make([]byte, 100<<10)}}); err != nil {
			t.Fatal(err)
		}
	}
	testwait.Until(t, "a memtable is flushed", func() bool { return db.manifest.has(1) })
	sizes := areas(t, table.NewFilename(1, db.dir))
	if len(sizes) < minMemTable/minFileSlice {
		t.Errorf("the file is synced in parts of %v bytes", sizes)
	}
	for _, size := range sizes {
		if size > minFileSlice {
			t.Errorf("%d bytes are synced at once", size)
		}
	}
	if sizes := areas(t, filepath.Join(db.dir, "00002.mem")); len(sizes) != 1 {
		t.Errorf("the log of the memtable has the areas %v, and cannot be resized", sizes)
	}
}

// newMap maps a new table file of four slices, as Badger does.
func newMap(t *testing.T, dir string, id uint64) *z.MmapFile {
	t.Helper()
	setFileSlice(0)
	f, err := z.OpenMmapFile(table.NewFilename(id, dir), os.O_CREATE|os.O_RDWR, 4*minFileSlice)
	if err != z.NewFile {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Fd.Close() })
	return f
}

func TestOnlyTheNewestMapsStayDivided(t *testing.T) {
	const files = 3 * maxDivided
	dir := realDir(t)
	for id := range uint64(files) {
		f := newMap(t, dir, id)
		t.Cleanup(func() { _ = z.Munmap(f.Data) })
	}
	if n := len(areas(t, dir)); n != files+3*maxDivided {
		t.Errorf("%d files have %d areas", files, n)
	}
}

// The kernel gives a new map the addresses of one that is gone.
func TestUnmappedFileDoesNotJoinItsSuccessor(t *testing.T) {
	dir := realDir(t)
	for id := range uint64(2 * maxDivided) {
		f := newMap(t, dir, id)
		if n := len(areas(t, f.Fd.Name())); n != 4 {
			t.Errorf("file %d has %d areas", id, n)
		}
		if id >= maxDivided {
			t.Cleanup(func() { _ = z.Munmap(f.Data) })
		} else if err := z.Munmap(f.Data); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(areas(t, dir)); n != 4*maxDivided {
		t.Errorf("%d files have %d areas", maxDivided, n)
	}
}
