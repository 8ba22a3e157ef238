package memstore

import (
	"bytes"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"kai/node/internal/storage/badgertable"
)

// errCrashed answers every call on a simulated device that has crashed.
var errCrashed = errors.New("store: simulated device has crashed")

// Table is a store.Table in memory for tests and simulations.
type Table struct {
	mu      sync.Mutex
	rows    map[string]string
	durable map[string]string // as of the end of the last Apply
	dead    bool
	err     error
	latency time.Duration
}

// NewTable returns an empty table.
func NewTable() *Table {
	return &Table{rows: map[string]string{}, durable: map[string]string{}}
}

// SetLatency makes every Apply take d, half-way through which half of its rows are written.
func (t *Table) SetLatency(d time.Duration) { t.set(func() { t.latency = d }) }

// SetError makes Apply fail with err; nil ends it.
func (t *Table) SetError(err error) { t.set(func() { t.err = err }) }

// Damage flips one bit of the value of each row whose key ends with suffix.
func (t *Table) Damage(suffix []byte) {
	t.set(func() {
		for k, v := range t.rows {
			if bytes.HasSuffix([]byte(k), suffix) && len(v) > 0 {
				b := []byte(v)
				b[len(b)/2] ^= 1
				t.rows[k] = string(b)
			}
		}
	})
}

func (t *Table) set(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f()
}

// Crash ends t, whose calls fail from now on, and returns what is found after a crash: what Apply
// has returned for, and of an unfinished Apply the rows already written, or, if rng says so, none.
func (t *Table) Crash(rng *rand.Rand) *Table {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dead = true
	next := NewTable()
	next.rows = maps.Clone(t.durable)
	if rng != nil && rng.IntN(2) == 0 {
		next.rows = maps.Clone(t.rows)
	}
	next.durable, next.latency = maps.Clone(next.rows), t.latency
	return next
}

// Clone returns an independent table with the rows that t has now, including those of an unfinished Apply.
func (t *Table) Clone() *Table {
	next := NewTable()
	t.set(func() { next.rows, next.durable = maps.Clone(t.rows), maps.Clone(t.rows) })
	return next
}

// Get implements store.Table.
func (t *Table) Get(dst, key []byte) ([]byte, bool, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.dead {
		return dst, false, errCrashed
	}
	v, ok := t.rows[string(key)]
	return append(dst, v...), ok, nil
}

// Apply implements store.Table.
func (t *Table) Apply(rows []badgertable.Row) error {
	t.mu.Lock()
	latency := t.latency
	t.mu.Unlock()
	half := 0
	if latency > 0 {
		half = len(rows) / 2
		time.Sleep(latency / 2) // outside the lock: see Disk
		if err := t.write(rows[:half]); err != nil {
			return err
		}
		time.Sleep(latency - latency/2)
	}
	if err := t.write(rows[half:]); err != nil {
		return err
	}
	t.set(func() {
		store(t.durable, rows)
	})
	return nil
}

func (t *Table) write(rows []badgertable.Row) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.dead {
		return errCrashed
	}
	if t.err != nil {
		return t.err
	}
	store(t.rows, rows)
	return nil
}

func store(content map[string]string, rows []badgertable.Row) {
	for _, r := range rows {
		if r.Delete {
			delete(content, string(r.Key))
		} else {
			content[string(r.Key)] = string(r.Value)
		}
	}
}

// Scan implements store.Table.
func (t *Table) Scan(from, to []byte, fn func(key, value []byte) error) error {
	t.mu.Lock()
	if t.dead {
		t.mu.Unlock()
		return errCrashed
	}
	var rows []badgertable.Row
	for k, v := range t.rows {
		if k >= string(from) && k < string(to) {
			rows = append(rows, badgertable.Row{Key: []byte(k), Value: []byte(v)})
		}
	}
	t.mu.Unlock()
	slices.SortFunc(rows, func(a, b badgertable.Row) int { return bytes.Compare(a.Key, b.Key) })
	for _, r := range rows {
		if err := fn(r.Key, r.Value); err != nil {
			return err
		}
	}
	return nil
}

// Verify implements store.Table. The rows have no checksums of their own.
func (t *Table) Verify(func(time.Duration) error) error { return nil }

// Close implements store.Table; the content stays.
func (t *Table) Close() error { return nil }
