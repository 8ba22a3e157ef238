package badgertable

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"kai/node/internal/test/testwait"
)

// keeperOf returns a keeper that cannot lock, for a table of some 6 MiB. lent is what it last told the cache to give
// up.
func keeperOf(t *testing.T, tableMemory, share int64) (k *IndexKeeper, lent *int64) {
	o := filled(Options{Dir: t.TempDir(), MemTableBytes: 1 << 20, TableMemoryBytes: tableMemory})
	var rows []Row
	for i := range 40_000 {
		rows = append(rows, Row{Key: fmt.Appendf(nil, "r....key-%05d", i), Value: make([]byte, 150)})
	}
	if err := writeFiles(t, o, rows); err != nil {
		t.Fatal(err)
	}
	table := openedBadger(t, o)
	lent = new(int64)
	k = table.NewIndexKeeper(share, func() []Index { return nil }, func(bytes int64) { *lent = bytes })
	k.lock = func([]byte) bool { return false }
	t.Cleanup(func() {
		k.Close()
		_ = table.Close()
	})
	return k, lent
}

// absentPages counts the pages of a mapping that are not in memory.
func absentPages(t *testing.T, pages []byte) (absent int) {
	states := make([]byte, (len(pages)+os.Getpagesize()-1)/os.Getpagesize())
	_, _, errno := unix.Syscall(unix.SYS_MINCORE,
		uintptr(unsafe.Pointer(&pages[0])), uintptr(len(pages)), uintptr(unsafe.Pointer(&states[0])))
	if errno != 0 {
		t.Fatal(errno)
	}
	for _, state := range states {
		absent += int(^state & 1)
	}
	return absent
}

func TestIndexesTakeTheirShareOfTheCache(t *testing.T) {
	for name, c := range map[string]struct {
		table, share int64
		files        int // of eight
		warns        bool
	}{
		"small table": {64 << 20, 192 << 10, 0, false},
		"large table": {1 << 20, 192 << 10, 8, false},
		"outgrown":    {1 << 20, 128 << 10, 6, true},
		"no share":    {1 << 20, 0, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			var log bytes.Buffer
			k, lent := keeperOf(t, c.table, c.share)
			k.table.opts.Logger = slog.New(slog.NewTextHandler(&log, nil))
			k.Pass(nil)
			st := k.Pass(nil)
			var exact, resident int64
			for _, info := range k.table.db.Tables() {
				exact += int64(info.IndexSz)
			}
			for _, f := range k.files[:c.files] {
				resident += int64(len(f.pages))
			}
			if st.Bytes < exact || st.Bytes > exact+int64(len(k.files)*(os.Getpagesize()+64)) {
				t.Errorf("%d bytes of indexes; Badger has %d", st.Bytes, exact)
			}
			if st.Resident != resident || resident > c.share || (resident > 0) != (c.files > 0) {
				t.Errorf("%d bytes are resident; %d files have %d", st.Resident, c.files, resident)
			}
			if *lent != resident {
				t.Errorf("the cache gives up %d bytes for %d of indexes", *lent, resident)
			}
			if n := strings.Count(log.String(), "store_indexes_exceed_memory"); n > 1 || (n == 1) != c.warns {
				t.Errorf("log: %s", &log)
			}
		})
	}
}

func TestEvictedIndexesAreLoadedAgain(t *testing.T) {
	k, _ := keeperOf(t, 1<<20, 512<<10)
	k.Pass(nil)
	for _, f := range k.files { // the kernel evicts only pages that are mapped once
		f.unmap()
	}
	if err := k.table.Close(); err != nil {
		t.Fatal(err)
	}
	for _, f := range k.files {
		file, err := os.Open(f.name)
		if err != nil {
			t.Fatal(err)
		}
		_ = unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED)
		_ = file.Close()
	}
	k.Pass(nil)
	for _, f := range k.files {
		testwait.Until(t, "the index is in memory", func() bool { return absentPages(t, f.pages) == 0 })
	}
}

func TestIndexesOfRemovedFilesAreReleased(t *testing.T) {
	k, lent := keeperOf(t, 1<<20, 192<<10)
	locks := 0
	k.lock = func([]byte) bool { locks++; return true }
	k.Pass(nil)
	st := k.Pass(nil)
	old := slices.Clone(k.files)
	if locks != len(old) || st.Locked != st.Bytes || *lent == 0 {
		t.Fatalf("%d locks for %d files, %d bytes lent: %+v", locks, len(old), *lent, st)
	}
	dropFiles(t, k.table)
	touchPages(old[0].pages) // Badger has truncated the file
	if st := k.Pass(nil); st.Bytes != 0 || old[0].pages != nil || *lent != 0 {
		t.Errorf("%d bytes lent: %+v", *lent, st)
	}
}
