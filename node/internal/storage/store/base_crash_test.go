package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/test/memstore"
	"kai/node/record"
)

const basePartition = ring.Partition(3)

func withBases(o Options) Options {
	o = small(o)
	o.CacheBytes = 256 << 10
	o.Bases = basefile.Policy{MinBytes: 1, FileBytes: 1 << 10}
	return o
}

// write puts n under key in basePartition, or purges the key if n is zero.
func write(s *Store, key string, n uint64) error {
	for ; ; time.Sleep(time.Millisecond) {
		done, hash := make(outcome, 1), ring.Hash([]byte(key))
		if n == 0 {
			s.Purge(basePartition, hash, []byte(key), done)
		} else {
			s.Put(basePartition, hash, []byte(key), counted([]byte(key), n, 20), done)
		}
		select {
		case err := <-done:
			if !errors.Is(err, ErrBusy) {
				return err
			}
		case <-s.abort:
			return ErrClosed
		}
	}
}

func attach(s *Store, records map[string]uint64) error {
	w := s.Receive(context.Background(), basePartition, 1)
	if w == nil {
		return errors.New("the store receives no files")
	}
	defer w.Close()
	for key, n := range records {
		if err := w.Add([]byte(key), counted([]byte(key), n, 20)); err != nil {
			return err
		}
	}
	files, err := w.Finish()
	for err == nil {
		if err = s.Attach(basePartition, files); !errors.Is(err, ErrBusy) {
			break
		}
		time.Sleep(time.Millisecond)
		err = nil
	}
	return err
}

func read(s *Store, key string) (uint64, error) {
	enc, found, err := s.Get(nil, basePartition, ring.Hash([]byte(key)), []byte(key))
	if !found {
		return 0, err
	}
	return uint64(record.PeekBallot(enc).Stamp), err
}

func listed(s *Store) (map[string]uint64, error) {
	all, last := map[string]uint64{}, ""
	return all, s.Scan(basePartition, nil, func(key, enc []byte) error {
		if string(key) <= last {
			return fmt.Errorf("%s follows %s", key, last)
		}
		all[string(key)], last = uint64(record.PeekBallot(enc).Stamp), string(key)
		return nil
	})
}

const baseKeys = 40

// holds checks that gets and a scan both find exactly want.
func holds(s *Store, want map[string]uint64) error {
	for i := range baseKeys {
		if n, err := read(s, numberedKey(i)); err != nil || n != want[numberedKey(i)] {
			return fmt.Errorf("%s holds %d, want %d: %v", numberedKey(i), n, want[numberedKey(i)], err)
		}
	}
	if got, err := listed(s); err != nil || !maps.Equal(got, want) {
		return fmt.Errorf("a scan finds %v, want %v: %v", got, want, err)
	}
	return nil
}

func allKeys(n uint64) map[string]uint64 {
	all := map[string]uint64{}
	for i := range baseKeys {
		all[numberedKey(i)] = n
	}
	return all
}

// baseSimulation receives, overwrites, purges and drops one partition, and loses power at random times.
type baseSimulation struct {
	rng    *rand.Rand
	disk   *memstore.Disk
	table  *memstore.Table
	outage *time.Timer
	// model is what was acknowledged. pending is what the operation in progress makes of it. An interrupted drop may
	// leave any part of model.
	model, pending map[string]uint64
	dropping       bool
	n              uint64
	dissolved      int64
}

func TestBaseFilesThroughCrashes(t *testing.T) {
	var total int64
	for seed := range uint64(5) {
		dissolved, err := playBaseCrashes(t, seed)
		if err != nil {
			t.Error(err)
		}
		total += dissolved
	}
	if total == 0 {
		t.Error("no file was dissolved")
	}
}

// playBaseCrashes plays one seed of baseSimulation, and returns the bytes that were dissolved.
func playBaseCrashes(t *testing.T, seed uint64) (dissolved int64, err error) {
	sim := &baseSimulation{rng: rand.New(rand.NewPCG(seed, 0)), model: map[string]uint64{}}
	err = simulate(t, seed, func(*testing.T) error {
		sim.disk = memstore.NewDisk(memstore.DiskOptions{
			SyncLatency: func() time.Duration { return 20 * time.Millisecond },
		})
		sim.table = memstore.NewTable()
		sim.table.SetLatency(30 * time.Millisecond)
		for life := range 25 {
			if err := sim.live(); err != nil {
				return fmt.Errorf("seed %d, life %d: %w", seed, life, err)
			}
		}
		return nil
	})
	return sim.dissolved, err
}

// live opens the store, checks what it has recovered, and works until the power fails.
func (sim *baseSimulation) live() error {
	s, err := openAfterCrash(withBases(Options{Disk: sim.disk, Table: sim.table}))
	if err != nil {
		return err
	}
	ran := make(chan struct{})
	go func() { _ = s.Run(context.Background()); close(ran) }()
	defer func() {
		s.Abort()
		<-ran
		sim.dissolved += s.Stats().BaseDissolved
		_ = s.Close()
	}()
	if err := sim.recovered(s); err != nil {
		return err
	}
	power, crashed := rand.New(rand.NewPCG(sim.rng.Uint64(), 0)), make(chan struct{})
	sim.outage = time.AfterFunc(time.Duration(sim.rng.Int64N(int64(4*time.Second))), func() {
		s.Abort()
		sim.disk, sim.table = sim.disk.Crash(power), sim.table.Crash(power)
		close(crashed)
	})
	defer sim.outage.Stop()
	for {
		if err = sim.step(s); err == nil {
			sim.model, sim.dropping = sim.pending, false
			err = holds(s, sim.model)
		}
		if s.aborted() {
			<-crashed
			return nil
		} else if err != nil {
			return err
		}
	}
}

func (sim *baseSimulation) recovered(s *Store) error {
	got, err := listed(s)
	if err != nil {
		return err
	}
	for key, n := range got {
		// A drop may uncover nothing that was purged or overwritten.
		if sim.dropping && n != sim.model[key] {
			return fmt.Errorf("%s holds %d after an interrupted drop, but held %d", key, n, sim.model[key])
		}
	}
	if sim.dropping || sim.pending != nil && maps.Equal(got, sim.pending) {
		sim.model = got
	}
	names, _ := sim.disk.List()
	if n := strings.Count(strings.Join(names, " "), ".base"); n != len(s.bases.Files()) {
		return fmt.Errorf("%d base files are on the disk, but %d are attached", n, len(s.bases.Files()))
	}
	return holds(s, sim.model)
}

func (sim *baseSimulation) step(s *Store) error {
	sim.n++
	sim.pending, sim.dropping = maps.Clone(sim.model), false
	key := numberedKey(sim.rng.IntN(baseKeys))
	switch n := sim.rng.IntN(200); {
	case n < 40 && s.bases.IsCurrent(basePartition, nil):
		records := allKeys(sim.n)
		delete(records, key)
		sim.pending = maps.Clone(records)
		maps.Copy(sim.pending, sim.model)
		return attach(s, records)
	case n < 2:
		sim.pending, sim.dropping = map[string]uint64{}, true
		if sim.rng.IntN(2) == 0 && sim.outage.Stop() {
			sim.outage.Reset(time.Duration(sim.rng.Int64N(int64(60 * time.Millisecond))))
		}
		return drop(s)
	case n < 8:
		s.flush()
		time.Sleep(300 * time.Millisecond)
		return nil
	case n < 80:
		delete(sim.pending, key)
		return write(s, key, 0)
	}
	sim.pending[key] = sim.n
	return write(s, key, sim.n)
}

// drop clears basePartition as a replica does.
func drop(s *Store) error {
	for after, more := []byte(nil), true; more; {
		last, _, err := s.Drop(basePartition, after)
		if errors.Is(err, ErrBusy) {
			time.Sleep(time.Millisecond)
		} else if after, more = last, last != nil; err != nil {
			return err
		}
	}
	left, err := listed(s)
	for key := range left {
		if err == nil {
			err = write(s, key, 0)
		}
	}
	return err
}

// hookedTable calls a function before or after calls of its table, once.
type hookedTable struct {
	*memstore.Table
	beforeRead, afterScan, afterApply chan func()
}

func newHookedTable() *hookedTable {
	return &hookedTable{memstore.NewTable(), make(chan func(), 1), make(chan func(), 1), make(chan func(), 1)}
}

func runHook(hooks chan func()) {
	select {
	case hook := <-hooks:
		hook()
	default:
	}
}

func (t *hookedTable) Get(dst, key []byte) ([]byte, bool, error) {
	runHook(t.beforeRead)
	return t.Table.Get(dst, key)
}

func (t *hookedTable) Scan(from, to []byte, fn func(key, value []byte) error) error {
	runHook(t.beforeRead)
	defer runHook(t.afterScan)
	return t.Table.Scan(from, to, fn)
}

func (t *hookedTable) Apply(rows []Row) error {
	defer runHook(t.afterApply)
	return t.Table.Apply(rows)
}

// settle waits until the overlay is in the table and the dissolver has finished.
func settle(s *Store) {
	s.flush()
	time.Sleep(5 * time.Second)
}

// oneFile starts a store whose partition lies in one base file.
func oneFile(t *testing.T) (*Store, *hookedTable, func()) {
	table := newHookedTable()
	opts := withBases(Options{Disk: emptyDisk(), Table: table})
	opts.Bases.FileBytes, opts.CacheBytes = 1<<20, 0
	s, stop := running(t, opts)
	if err := attach(s, allKeys(1)); err != nil {
		t.Fatal(err)
	}
	return s, table, stop
}

// dissolveOnly dissolves the only file of basePartition.
func dissolveOnly(s *Store) error {
	files, _ := s.bases.Acquire(basePartition)
	defer files.Release()
	return dissolver{s: s}.dissolve(basePartition, files, files.Files()[0])
}

func TestSlowReadOfDissolvedFile(t *testing.T) {
	t.Run("get", func(t *testing.T) { mustPass(t, getDuringDissolve) })
	t.Run("scan", func(t *testing.T) { mustPass(t, scanDuringDissolve) })
}

func getDuringDissolve(t *testing.T) error { return readDuringDissolve(t, read) }

func scanDuringDissolve(t *testing.T) error {
	return readDuringDissolve(t, func(s *Store, key string) (uint64, error) {
		all, err := listed(s)
		return all[key], err
	})
}

// readDuringDissolve stalls a read while the file that it holds is dissolved, and a key's marker removed.
func readDuringDissolve(t *testing.T, get func(s *Store, key string) (uint64, error)) error {
	s, table, stop := oneFile(t)
	defer stop()
	key := numberedKey(0)
	err := write(s, key, 0)
	settle(s)
	table.beforeRead <- func() { err = errors.Join(err, dissolveOnly(s)); settle(s) }
	if n, err2 := get(s, key); n != 0 || err2 != nil {
		return fmt.Errorf("a purged key holds %d: %v", n, err2)
	}
	return err
}

func TestWritesDuringDissolve(t *testing.T) { mustPass(t, writeDuringDissolve) }

func writeDuringDissolve(t *testing.T) (err error) {
	s, table, stop := oneFile(t)
	defer stop()
	want := allKeys(1)
	want[numberedKey(2)] = 2
	if err := write(s, numberedKey(2), 2); err != nil { // the scan's view is fixed at the table's first row
		t.Fatal(err)
	}
	settle(s)
	table.afterScan <- func() {
		want[numberedKey(0)] = 2
		delete(want, numberedKey(1))
		err = errors.Join(write(s, numberedKey(0), 2), write(s, numberedKey(1), 0))
		settle(s)
	}
	dissolved := dissolveOnly(s)
	return errors.Join(dissolved, err, holds(s, want))
}

func TestDropDuringDissolve(t *testing.T) { mustPass(t, dropDuringDissolve) }

func dropDuringDissolve(t *testing.T) (err error) {
	s, table, stop := oneFile(t)
	defer stop()
	if err := write(s, numberedKey(0), 2); err != nil { // the scan's view is fixed at the table's first row
		t.Fatal(err)
	}
	settle(s)
	table.afterScan <- func() { err = drop(s) }
	dissolved := dissolveOnly(s)
	return errors.Join(dissolved, err, holds(s, map[string]uint64{}))
}

// TestDropWhileTheApplierSettles drops rows that the applier has written, but not yet moved to the cache.
func TestDropWhileTheApplierSettles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := newHookedTable()
		s, _ := running(t, withBases(Options{Disk: emptyDisk(), Table: table}))
		if err := write(s, numberedKey(0), 1); err != nil {
			t.Fatal(err)
		}
		table.afterApply <- func() {
			s.applyMu.Unlock()
			defer s.applyMu.Lock()
			if last, _, err := s.Drop(basePartition, nil); last == nil || err != nil {
				t.Errorf("nothing was dropped: %v", err)
			}
		}
		settle(s)
		if err := holds(s, map[string]uint64{}); err != nil {
			t.Error(err)
		}
	})
}
