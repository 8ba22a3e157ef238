package store

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// Touches go on while the table is compacted and the blob files that they share are collected.
func TestTouchesWhileSpaceReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sessions, keep, size = 100, 10, 20_000
		c := newSpaceTest(t, 1500, 3900)
		defer func() { c.close() }()
		name, want := func(i int) string { return fmt.Sprint("session", i) }, map[string][]byte{}
		touchAll := func(n uint64) {
			for i := 0; i < sessions; i += keep {
				want[name(i)] = touch(t, c.s, name(i), n)
			}
		}
		check := func() {
			t.Helper()
			for key, enc := range want {
				if err := hasRecord(c.s, key, enc); err != nil {
					t.Fatal(err)
				}
			}
		}
		c.load()
		for i := range sessions {
			put(t, c.s, name(i), 1, size)
		}
		flushed(t, c.s)
		touchAll(2)
		flushed(t, c.s)
		table, blobs := c.tableBytes(), c.s.Stats().BlobBytes
		c.remove(keep, false)
		for i := range sessions {
			if i%keep != 0 {
				purge(t, c.s, name(i))
			}
		}
		for n := range uint64(30) {
			time.Sleep(13 * time.Second)
			check()
			touchAll(n + 3)
		}
		if s := c.s.Stats(); s.BlobMoved == 0 || s.BlobBytes > blobs/3 || c.tableBytes() > table/2 {
			t.Errorf("the table went from %d to %d bytes, and the blob files from %d to %d, of which %d were moved",
				table, c.tableBytes(), blobs, s.BlobBytes, s.BlobMoved)
		}
		c.close()
		c.start()
		check()
		c.checkKept(keep)
	})
}
