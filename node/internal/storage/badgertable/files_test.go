package badgertable

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"
)

// A check of a large table takes long, and does not hold up a node that is to stop.
func TestVerifyEndsWithTheStore(t *testing.T) {
	table, opts := newBadger(t)
	for i := range 2 { // a file each
		if err := table.Apply([]Row{{Key: fmt.Appendf(nil, "rkey%d", i), Value: []byte("value")}}); err != nil {
			t.Fatal(err)
		}
		table = reopened(t, table, opts)
	}
	defer func() { _ = table.Close() }()
	files := 0
	count := func(time.Duration) error { files++; return nil }
	if err := table.Verify(count); err != nil || files != 2 {
		t.Fatalf("%d files, %v", files, err)
	}
	files = 0
	stop := func(time.Duration) error { files++; return ErrStopped }
	if err := table.Verify(stop); !errors.Is(err, ErrStopped) || files != 1 {
		t.Errorf("%d files, %v", files, err)
	}
}

// A compaction takes files away while the table is checked. Badger cuts them to nothing before it removes them, and
// whoever reads one then meets what looks like damage: a node that wrote much could stop voting for it.
func TestVerifyBesideCompactions(t *testing.T) {
	table, opts := newBadger(t)
	write := func() {
		if err := table.Apply([]Row{{Key: []byte("rkey"), Value: []byte("value")}}); err != nil {
			t.Fatal(err)
		}
		table = reopened(t, table, opts)
	}
	compact := func() {
		if err := table.db.Flatten(1); err != nil {
			t.Fatal(err)
		}
	}
	for range opts.level0Tables() + 2 {
		write()
	}
	compact()
	write()
	defer func() { _ = table.Close() }()
	was, err := table.files()
	if err != nil || len(was) < 2 {
		t.Fatal(was, err)
	}
	checked := 0
	if err := table.Verify(func(time.Duration) error {
		if checked++; checked > 1 {
			return nil
		}
		compact()
		for _, name := range was {
			if _, err := os.Stat(name); err == nil {
				t.Fatal("not compacted")
			}
			if err := os.WriteFile(name, nil, 0o600); err != nil { // as it is for a moment
				t.Fatal(err)
			}
		}
		return nil
	}); err != nil || checked != len(was) {
		t.Errorf("%d of %d files checked, %v", checked, len(was), err)
	}
}
