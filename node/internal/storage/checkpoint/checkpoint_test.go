package checkpoint

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"kai/node/internal/base/ring"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// stopped returns a data directory whose run 7 has left three items.
func stopped(t *testing.T) (data string) {
	data = t.TempDir()
	for _, name := range []string{"table.2/1.sst", "blobs/1.blob"} {
		check(t, os.MkdirAll(filepath.Dir(filepath.Join(data, name)), 0o750))
		check(t, os.WriteFile(filepath.Join(data, name), []byte("records"), 0o600))
	}
	d := OpenDir(data)
	check(t, Write(d, 7, func(put func(Kind, ring.Partition, []byte)) {
		put(Sums, 1, []byte("first"))
		put(Journal, 1, nil)
		put(Sums, 2, []byte("second"))
		put(Changes, 2, []byte("third"))
	}))
	check(t, d.NoteStoreFiles())
	return data
}

func TestTake(t *testing.T) {
	in := filepath.Join
	for name, c := range map[string]struct {
		between  func(data string) error
		previous uint64
		items    int
	}{
		"the next run": {previous: 7, items: 3},
		"a later run":  {previous: 8},
		"other files have changed": {previous: 7, items: 3, between: func(data string) error {
			return os.WriteFile(in(data, "node.json"), nil, 0o600)
		}},
		"a file of the store is gone": {previous: 7, between: func(data string) error {
			return os.Remove(in(data, "blobs/1.blob"))
		}},
		"a file of the store was written": {previous: 7, between: func(data string) error {
			return os.Chtimes(in(data, "table.2/1.sst"), time.Time{}, time.Now().Add(time.Second))
		}},
		"the stop has not ended": {previous: 7, between: func(data string) error {
			return os.Remove(in(data, DirName, listingName))
		}},
		"the summary is cut": {previous: 7, items: 1, between: func(data string) error {
			return os.Truncate(in(data, DirName, SummaryName), 2*itemHead+8)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			data := stopped(t)
			if c.between != nil {
				check(t, c.between(data))
			}
			s, err := Take(OpenDir(data), c.previous)
			if err != nil || len(s) != c.items || c.items > 0 && string(s.Item(Sums, 1)) != "first" {
				t.Errorf("%v, %v", s, err)
			}
			if again, err := Take(OpenDir(data), c.previous); err != nil || len(again) > 0 {
				t.Errorf("a second start gets %v, %v", again, err)
			}
		})
	}
}

func TestNoDamagedItemIsTaken(t *testing.T) {
	data := stopped(t)
	path := filepath.Join(data, DirName, SummaryName)
	sound, err := os.ReadFile(path)
	check(t, err)
	for i := range sound {
		damaged := append([]byte(nil), sound...)
		damaged[i] ^= 0x10
		check(t, os.WriteFile(path, damaged, 0o600))
		s, err := Take(OpenDir(data), 7)
		check(t, err)
		for id, content := range s {
			want := map[ring.Partition]string{1: "first", 2: "second"}[id.p]
			if id.kind != Sums || string(content) != want {
				t.Errorf("after damage to byte %d, %v is %q", i, id, content)
			}
		}
	}
}
