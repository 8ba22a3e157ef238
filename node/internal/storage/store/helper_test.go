package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
	"kai/node/internal/test/memstore"
	"kai/node/record"
)

// waiter hears of one write.
type waiter chan error

func (w waiter) Committed(err error) { w <- err }

// counted encodes a record of key that says n and is sized by pad.
func counted(key []byte, n uint64, pad int) []byte {
	value := append(fmt.Appendf(nil, "%d ", n), make([]byte, pad)...)
	return record.Append(nil, key, &record.Record{
		Ballot: record.Ballot{Epoch: 1, Stamp: record.Stamp(n)}, Version: record.Version(n), CAS: record.Version(n),
		Kind: record.Value, Value: value,
	})
}

const testPartitions = 16

func place(key []byte) (ring.Partition, uint64) {
	h := ring.Hash(key)
	return ring.PartitionOf(h, testPartitions), h
}

// put writes and waits, and tries again when the store is busy: small segments are soon full.
func put(t testing.TB, s *Store, key string, n uint64, pad int) {
	t.Helper()
	insist(t, "put "+key, func() error { return tryPut(s, key, n, pad) })
}

// purge removes a record as put writes one.
func purge(t testing.TB, s *Store, key string) {
	t.Helper()
	insist(t, "purge "+key, func() error { return tryPurge(s, key) })
}

func insist(t testing.TB, what string, try func() error) {
	t.Helper()
	err := try()
	for deadline := time.Now().Add(2 * time.Minute); errors.Is(err, ErrBusy) && time.Now().Before(deadline); err = try() {
		time.Sleep(time.Millisecond)
	}
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

func tryPurge(s *Store, key string) error {
	p, h := place([]byte(key))
	w := make(waiter, 1)
	s.Purge(p, h, []byte(key), w)
	return <-w
}

func tryPut(s *Store, key string, n uint64, pad int) error {
	p, h := place([]byte(key))
	w := make(waiter, 1)
	s.Put(p, h, []byte(key), counted([]byte(key), n, pad), w)
	return <-w
}

// got returns the number in key's record; 0: absent.
func got(t testing.TB, s *Store, key string) uint64 {
	t.Helper()
	p, h := place([]byte(key))
	enc, found, err := s.Get(nil, p, h, []byte(key))
	if err != nil {
		t.Fatalf("get %s: %v", key, err)
	}
	if !found {
		return 0
	}
	if err := record.Check([]byte(key), enc); err != nil {
		t.Fatalf("get %s: %v", key, err)
	}
	return uint64(record.PeekBallot(enc).Stamp)
}

// withHooks fills in the logger and the functions that a member would set, where a test has set none.
func withHooks(o *Options) *Options {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.BatchBegin == nil {
		o.BatchBegin = func() {}
	}
	if o.BatchEnd == nil {
		o.BatchEnd = func() {}
	}
	if o.Alone == nil {
		o.Alone = func() bool { return false }
	}
	if o.Pace == nil {
		o.Pace = func(int) time.Duration { return 0 }
	}
	return o
}

func openStore(o Options) (*Store, error) { return Open(*withHooks(&o)) }

// openAfterCrash fails if the start has to repair anything, which would hide a fault in what a crash leaves.
func openAfterCrash(o Options) (*Store, error) {
	var warnings bytes.Buffer // nothing else logs before Run
	o.Logger = slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
	s, err := openStore(o)
	if err == nil && warnings.Len() > 0 {
		return nil, errors.Join(fmt.Errorf("a start after a crash warns: %s", &warnings), s.Close())
	}
	return s, err
}

// watchDamage takes on the repair of s as a node does, and counts the reports.
func watchDamage(s *Store) *atomic.Int64 {
	reports := new(atomic.Int64)
	s.WatchDamage(func(ring.Partition, damage.Kind) { reports.Add(1) })
	return reports
}

// running opens a store and runs it; stop ends it cleanly, and is called at the end of the test.
func running(t testing.TB, opts Options) (s *Store, stop func()) {
	t.Helper()
	s, err := openStore(opts)
	if err != nil {
		t.Fatal(err)
	}
	return s, begun(t, s)
}

// begun is running for a store that is open.
func begun(t testing.TB, s *Store) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ran := make(chan error, 1)
	go func() { ran <- s.Run(ctx) }()
	var once sync.Once
	stop = func() {
		once.Do(func() {
			cancel()
			if err := <-ran; err != nil && s.failed() == nil {
				t.Errorf("run: %v", err)
			}
			if err := s.Close(); err != nil {
				t.Errorf("close: %v", err)
			}
		})
	}
	t.Cleanup(stop)
	return stop
}

// small makes everything small, so that a test of few writes goes through all of it.
func small(o Options) Options {
	o.MaxRecordBytes = 4 << 10
	o.OverlayBytes = 32 << 10
	o.chunkBytes = 1 << 10
	o.SegmentBytes = 16 << 10
	o.ReserveBytes = -1
	o.MemTableBytes = 1 << 20
	return o
}

// emptyDisk returns a disk in memory without a limit or latency.
func emptyDisk() *memstore.Disk { return memstore.NewDisk(memstore.DiskOptions{}) }

func meta(t *testing.T, s *Store, name, value string) {
	t.Helper()
	w := make(waiter, 1)
	s.PutMeta(name, []byte(value), w)
	if err := <-w; err != nil {
		t.Fatal(err)
	}
}
