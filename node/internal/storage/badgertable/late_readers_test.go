package badgertable

import (
	"errors"
	"fmt"
	"runtime"
	"testing"
)

// TestCloseWaitsForReaders: a peer's request may still read the table when a node that stops closes it, or come later.
func TestCloseWaitsForReaders(t *testing.T) {
	opts := filled(Options{Dir: t.TempDir()})
	table, err := Open(opts)
	if err != nil {
		t.Fatal(err)
	}
	var rows []Row
	for i := range 20_000 {
		rows = append(rows, Row{Key: fmt.Appendf(nil, "r%06d", i), Value: make([]byte, 1000)})
	}
	if err := table.Apply(rows); err != nil {
		t.Fatal(err)
	}
	closed, seen := make(chan error, 1), 0
	err = table.Scan([]byte("r"), []byte("s"), func(_, value []byte) error {
		seen++
		go func() { closed <- table.Close() }()
		for !table.closed.Load() {
			runtime.Gosched()
		}
		for range 1000 {
			if runtime.Gosched(); len(closed) > 0 {
				t.Error("closed under a scan")
				break
			}
		}
		return nil
	})
	if !errors.Is(err, ErrClosed) || seen != 1 { // a long scan would outlast the wait
		t.Errorf("the scan did not end at once: %d rows, %v", seen, err)
	}
	if err := <-closed; err != nil {
		t.Error(err)
	}
	if err := table.Scan([]byte("r"), []byte("s"), func(_, _ []byte) error { return nil }); !errors.Is(err, ErrClosed) {
		t.Errorf("scan after Close: %v", err)
	}
	if _, _, err := table.Get(nil, []byte("r000001")); !errors.Is(err, ErrClosed) {
		t.Errorf("get after Close: %v", err)
	}
}
