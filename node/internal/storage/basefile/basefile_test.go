package basefile

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

const partition = ring.Partition(7)

func newDirectory(t *testing.T, path Path, fileBytes int) *Directory {
	d := New(path, Options{
		FileBytes: fileBytes, RecordBytes: 4 << 10, Admit: func(int64) error { return nil },
		Busy: errors.New("busy"), Closed: errors.New("closed"), Logger: slog.New(slog.DiscardHandler),
	})
	t.Cleanup(func() { _ = d.Close() })
	return d
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func numbered(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf("key-%06d", 2*i))
	}
	return keys
}

// install writes a record for each key, in that order, and returns the first of each.
func install(t *testing.T, d *Directory, keys []string) (*Set, map[string]string) {
	t.Helper()
	w, want, written := d.NewWriter(partition), map[string]string{}, 0
	defer w.Close()
	w.Written = func(_, _ []byte) { written++ }
	for i, key := range keys {
		value := fmt.Sprintf("%s #%d %*s", key, i, i%200, "")
		if _, seen := want[key]; !seen {
			want[key] = value
		}
		must(t, w.Add([]byte(key), []byte(value)))
	}
	s, err := w.Finish()
	if must(t, err); written != len(want) {
		t.Fatalf("Written heard of %d records, want %d", written, len(want))
	}
	d.Install(partition, s)
	return s, want
}

func scan(s *Set, after string) (map[string]string, error) {
	all, last := map[string]string{}, []byte(after)
	c, err := s.Seek(last)
	for ; err == nil; err = c.Next(false) {
		key, enc, f := c.Record()
		if f == nil {
			break
		}
		if bytes.Compare(key, last) <= 0 {
			return nil, fmt.Errorf("%q follows %q", key, last)
		}
		all[string(key)], last = string(enc), bytes.Clone(key)
	}
	return all, err
}

func TestRecordsInAnyOrder(t *testing.T) {
	shuffled := func(keys []string) []string {
		rand.New(rand.NewPCG(1, 2)).Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
		return keys
	}
	long := string(bytes.Repeat([]byte{0xff}, record.MaxInternalKey))
	for name, c := range map[string]struct {
		keys   []string
		writes float64 // bytes for each byte, at most
	}{
		"sorted":          {numbered(5000), 1.25},
		"a few runs":      {shuffled(numbered(1500)), 1.25},
		"many runs":       {shuffled(numbered(5000)), 2.5},
		"changes first":   {append(shuffled(numbered(3000))[:500], numbered(3000)...), 1.25},
		"prefixes, twice": {[]string{"a\x00", "a", long, "ab", "a", "\x00", long[1:], "a\x00\x00"}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			path := Path(t.TempDir())
			d := newDirectory(t, path, 16<<10)
			s, want := install(t, d, c.keys)
			size := 0
			for key, value := range want {
				size += len(key) + len(value)
			}
			if _, _, written := d.Usage(); float64(written) > c.writes*float64(size) || len(s.runs) > maxRuns {
				t.Errorf("wrote %d bytes for %d, in %d runs", written, size, len(s.runs))
			}
			if names, _ := path.List(); len(names) != len(s.Files()) || d.buffered.Load() != 0 {
				t.Errorf("%d files on disk, want %d; %d bytes buffered", len(names), len(s.Files()), d.buffered.Load())
			}
			reopened := newDirectory(t, path, 16<<10)
			must(t, reopened.Open(map[ring.Partition][]byte{partition: s.List()}))
			s, _ = reopened.Acquire(partition)
			defer s.Release()
			checkSet(t, s, want)
		})
	}
}

func checkSet(t *testing.T, s *Set, want map[string]string) {
	keys := slices.Sorted(maps.Keys(want))
	for _, key := range keys {
		if enc, _, err := s.Get([]byte(">"), []byte(key)); err != nil || string(enc) != ">"+want[key] {
			t.Fatalf("%q holds %q, %v", key, enc, err)
		}
		if enc, f, err := s.Get(nil, []byte(key[:len(key)-1]+"x")); err != nil || f != nil {
			t.Fatalf("an absent key near %q holds %q, %v", key, enc, err)
		}
	}
	for i := 0; i < len(keys); i += 1 + len(keys)/40 {
		if got, err := scan(s, keys[i]); err != nil || len(got) != len(keys)-i-1 {
			t.Fatalf("%d records after %q, want %d: %v", len(got), keys[i], len(keys)-i-1, err)
		}
	}
	if got, err := scan(s, ""); err != nil || !maps.Equal(got, want) {
		t.Fatalf("a scan finds %d records, want %d: %v", len(got), len(want), err)
	}
}

func TestBadgerReadsTheFiles(t *testing.T) {
	path := Path(t.TempDir())
	s, want := install(t, newDirectory(t, path, 1<<20), numbered(1000))
	data, err := os.ReadFile(path.of(s.Files()[0].name))
	must(t, err)
	opened, err := table.OpenInMemoryTable(data, 1, &table.Options{})
	must(t, err)
	must(t, opened.VerifyChecksum())
	got, it := map[string]string{}, opened.NewIterator(0)
	for it.Rewind(); it.Valid(); it.Next() {
		got[string(y.ParseKey(it.Key()))] = string(it.Value().Value)
	}
	if must(t, it.Close()); !maps.Equal(got, want) {
		t.Errorf("Badger finds %d records, want %d", len(got), len(want))
	}
}

func TestDamageIsNeverAbsence(t *testing.T) {
	path := Path(t.TempDir())
	s, want := install(t, newDirectory(t, path, 1<<20), numbered(90))
	name := path.of(s.Files()[0].name)
	intact, err := os.ReadFile(name)
	must(t, err)
	check := func(what string, data []byte) {
		must(t, os.WriteFile(name, data, 0o600))
		d := newDirectory(t, path, 1<<20)
		if err := d.Open(map[ring.Partition][]byte{partition: s.List()}); errors.Is(err, record.ErrCorrupt) {
			return
		}
		damaged, _ := d.Acquire(partition)
		defer damaged.Release()
		_, err := scan(damaged, "")
		if !errors.Is(err, record.ErrCorrupt) || !errors.Is(damaged.Files()[0].Verify(), record.ErrCorrupt) {
			t.Fatalf("%s goes unnoticed: %v", what, err)
		}
		for key, value := range want {
			enc, _, err := damaged.Get(nil, []byte(key))
			if string(enc) != value && !errors.Is(err, record.ErrCorrupt) {
				t.Fatalf("after %s, %s holds %q, %v", what, key, enc, err)
			}
		}
	}
	for at := len(intact) - 1; at >= 0; at -= 1 + (len(intact)-at)/20 {
		data := bytes.Clone(intact)
		data[at] ^= 0x10
		check(fmt.Sprint("a flipped bit at ", at), data)
		check(fmt.Sprint("a truncation at ", at), intact[:at])
	}
}

// An index is verified only when it is mapped. This relies on a panic of flatbuffers, which version 26.12 has removed.
func TestDamagedKeyLengthInAMappedIndexIsAnError(t *testing.T) {
	path := Path(t.TempDir())
	keys := numbered(900)
	s, _ := install(t, newDirectory(t, path, 1<<20), keys)
	name, start, _ := s.Files()[0].Index()
	data, err := os.ReadFile(path.of(name))
	must(t, err)
	length := []byte{byte(len(keys[0]) + versionLen), 0, 0, 0}
	index := bytes.ReplaceAll(data[start:], append(length, "key-"...), []byte("\xff\xff\xff\x0fkey-"))
	file, err := os.OpenFile(path.of(name), os.O_WRONLY, 0)
	must(t, err)
	_, err = file.WriteAt(index, start)
	must(t, errors.Join(err, file.Close()))

	if enc, _, err := s.Get(nil, []byte(keys[0])); !errors.Is(err, record.ErrCorrupt) {
		t.Errorf("the lookup returned %q, %v", enc, err)
	}
}

func TestFilesOutliveTheirReadersOnly(t *testing.T) {
	path := Path(t.TempDir())
	d := newDirectory(t, path, 16<<10)
	_, want := install(t, d, numbered(500))
	held, _ := d.Acquire(partition)
	d.Install(partition, nil)
	checkSet(t, held, want)
	held.Release()

	abandoned := d.NewWriter(partition)
	must(t, abandoned.Add([]byte("key"), []byte("value")))
	_, err := abandoned.Finish()
	must(t, err)
	abandoned.Close()
	if names, _ := path.List(); len(names) > 0 {
		t.Errorf("%v are left", names)
	}

	install(t, d, numbered(500))
	must(t, newDirectory(t, path, 16<<10).Open(nil))
	if names, _ := path.List(); len(names) > 0 {
		t.Errorf("%v are left although no list names them", names)
	}
}

func TestWritersShareTheirMemory(t *testing.T) {
	const fileBytes, writers = 1 << 20, 8
	d := newDirectory(t, Path(t.TempDir()), fileBytes)
	var all []*Writer
	for p := range ring.Partition(writers) {
		all = append(all, d.NewWriter(p))
		defer all[p].Close()
	}
	for _, key := range numbered(1200) {
		for _, w := range all {
			must(t, w.Add([]byte(key), make([]byte, 1000)))
		}
		if n := d.buffered.Load(); n > buffersInMemory*fileBytes+writers*fileBytes/4 {
			t.Fatalf("the writers hold %d bytes", n)
		}
	}
}
