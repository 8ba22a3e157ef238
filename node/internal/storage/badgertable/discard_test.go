package badgertable

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
)

// Badger itself must accept an emptied block: in a lookup, a scan, a compaction and at the next start.
func TestDiscardDamage(t *testing.T) {
	for name, place := range map[string]float64{"inner block": 0.5, "last block": 0.999} {
		t.Run(name, func(t *testing.T) {
			table, opts := newBadger(t)
			want := map[string]string{}
			var rows []Row
			for i := range 3000 {
				key := fmt.Sprintf("r%05d", i)
				want[key] = strings.Repeat(key, 10)
				rows = append(rows, Row{Key: []byte(key), Value: []byte(want[key])})
			}
			if err := table.Apply(rows); err != nil {
				t.Fatal(err)
			}
			table = reopened(t, table, opts)
			defer func() { _ = table.Close() }()
			flipInValue(t, table, want[fmt.Sprintf("r%05d", int(place*3000))])

			from, to, refused := []byte("r"), []byte("s"), errors.New("refused")
			table.WatchLosses(func(Loss) error { return refused })
			err := table.DiscardDamage(from, to)
			if !errors.Is(err, refused) || !errors.Is(table.Verify(unpaced), refused) {
				t.Fatalf("without consent: %v, and the block must stay as it is", err)
			}
			table.WatchLosses(func(l Loss) error {
				first, last := l.Range()
				for key := range want {
					// The range ends with the next block's first key, if there is one.
					if key >= string(first) && (key < string(last) || place > 0.9) {
						delete(want, key)
					}
				}
				return nil
			})
			err = table.DiscardDamage(from, to)
			if err = errors.Join(err, table.Verify(unpaced)); err != nil || len(want) < 2900 || len(want) == 3000 {
				t.Fatalf("%d rows are left: %v", len(want), err)
			}
			checkTable(t, table, want)

			for i := range 14 { // enough files in level 0 for a compaction
				key := fmt.Sprintf("r%05d+", 200*i)
				want[key] = "new"
				if err := table.Apply([]Row{{Key: []byte(key), Value: []byte("new")}}); err != nil {
					t.Fatal(err)
				}
				table = reopened(t, table, opts)
			}
			if err := errors.Join(table.db.Flatten(1), table.Failure()); err != nil {
				t.Fatal(err)
			}
			if files, _ := table.files(); len(files) >= 12 {
				t.Fatalf("%d files are left, so there was no compaction", len(files))
			}
			checkTable(t, table, want)
		})
	}
}

// flipInValue flips two bits of a value in the table's only file.
func flipInValue(t *testing.T, table *Table, value string) {
	t.Helper()
	names, err := table.files()
	if err != nil || len(names) != 1 {
		t.Fatalf("the files are %v: %v", names, err)
	}
	content, err := os.ReadFile(names[0])
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(names[0], os.O_WRONLY, 0)
	if err == nil {
		at := strings.Index(string(content), value)
		_, err = f.WriteAt([]byte{content[at] ^ 3}, int64(at))
	}
	if err = errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
}

func TestEmptyBlockOfEveryLength(t *testing.T) {
	key := []byte("rkey\x00\x00\x00\x00\x00\x00\x00\x01")
	for length := 4 + len(key) + 3 + 12 + 5; length < 5000; length++ {
		if b := emptyBlock(key, length); len(b) != length || !blockIsIntact(b) {
			t.Fatalf("no intact block of %d bytes", length)
		}
	}
}
