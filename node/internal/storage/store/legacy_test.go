package store

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"kai/node/internal/test/memstore"
)

// formatWatcher is a table that refuses a pointer unless its stored state allows blob files.
type formatWatcher struct {
	Table
	pointers int
}

func (w *formatWatcher) Apply(rows []Row) error {
	for _, r := range rows {
		if r.Key[0] != spaceRecord || !isPointer(r.Value) {
			continue
		}
		if err := hasCurrentFormat(w.Table); err != nil {
			return fmt.Errorf("at the first pointer: %w", err)
		}
		w.pointers++
	}
	return w.Table.Apply(rows)
}

// hasCurrentFormat checks the fields by which release 0.7.0 knows that there may be blob files and base files.
func hasCurrentFormat(table Table) error {
	text, err := readRow(table, stateKey)
	if err == nil && !strings.HasSuffix(string(text), `"known":4,"blobs":true,"bases":true}`) {
		err = fmt.Errorf("the state is %s", text)
	}
	return err
}

func TestOldTableFormatIsRaisedBeforeTheReplay(t *testing.T) {
	for _, format := range []string{`true`, `2`, `3,"blobs":true`, `4`, `4,"blobs":true`, `4,"bases":true`} {
		table := &formatWatcher{Table: memstore.NewTable()}
		opts := small(Options{Disk: emptyDisk(), Table: table})
		withBlobs(&opts)
		s, stop := running(t, opts)
		if err := hasCurrentFormat(table); err != nil {
			t.Fatalf("a new store: %v", err)
		}
		put(t, s, "large", 1, large)
		s.Abort()
		stop()

		old := checksumMeta(stateKey, []byte(`{"logging":true,"known":`+format+`}`))
		if err := table.Apply([]Row{{Key: []byte(stateKey), Value: old}}); err != nil {
			t.Fatal(err)
		}
		table.pointers = 0
		s, stop = running(t, opts)
		if err := hasCurrentFormat(table); err != nil || table.pointers != 1 || got(t, s, "large") != 1 {
			t.Errorf("format %s: the replay wrote %d pointers: %v", format, table.pointers, err)
		}
		stop()
	}
}

// Before table format 2, large records were stored in the table, whole or in pieces.
func TestLargeRecordsInTheTableAreReadAndReplaced(t *testing.T) {
	opts := blobOptions(t.TempDir())
	opts.MaxRecordBytes = 1 << 20
	filled := opts
	if err := withHooks(&filled).fill(); err != nil {
		t.Fatal(err)
	}
	table, err := OpenBadger(filled)
	if err != nil {
		t.Fatal(err)
	}
	rows := []Row{{Key: []byte(stateKey), Value: checksumMeta(stateKey, []byte(`{"known":true,"clean":true}`))}}
	for key, pad := range map[string]int{"whole": large, "pieces": 200_000, "replaced": 200_000} {
		p, _ := place([]byte(key))
		rows = append(rows, Row{Key: appendTableKey(nil, p, []byte(key)), Value: counted([]byte(key), 1, pad)})
	}
	if err := errors.Join(table.Apply(rows), table.Close()); err != nil {
		t.Fatal(err)
	}
	s, stop := running(t, opts)
	put(t, s, "replaced", 2, 300_000)
	stop()

	s, _ = running(t, opts)
	for key, n := range map[string]uint64{"whole": 1, "pieces": 1, "replaced": 2} {
		if have := got(t, s, key); have != n {
			t.Errorf("%s is %d, want %d", key, have, n)
		}
	}
	if names := blobNames(t, opts.Dir); len(names) != 1 {
		t.Errorf("the blob files are %v", names)
	}
}
