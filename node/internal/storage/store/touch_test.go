package store

import (
	"bytes"
	"crypto/subtle"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/test/memstore"
	"kai/node/internal/test/mutant"
	"kai/node/record"
)

// touch stores key's record again at ballot n, with a head of another length. It returns the new record.
func touch(t *testing.T, s *Store, key string, n uint64) []byte {
	t.Helper()
	p, hash := place([]byte(key))
	enc, found, err := s.Get(nil, p, hash, []byte(key))
	if err != nil || !found {
		t.Fatalf("%s cannot be touched: found %v, %v", key, found, err)
	}
	var r record.Record
	record.View(enc, &r)
	r.Ballot.Stamp, r.Expiry = record.Stamp(n), uint32(n)
	r.Succeed(record.Version(n), record.Version(n-n%4), nil)
	enc = record.Append(nil, []byte(key), &r)
	insist(t, "touch "+key, func() error {
		w := make(waiter, 1)
		if s.TakesTouch(p, len(r.Value)) {
			s.Touch(p, hash, []byte(key), enc[:record.HeadLen(enc)], len(r.Value), w)
		} else {
			s.Put(p, hash, []byte(key), enc, w)
		}
		return <-w
	})
	return enc
}

// hasRecord checks a record by a get and by both kinds of scan.
func hasRecord(s *Store, key string, want []byte) error {
	p, hash := place([]byte(key))
	enc, _, err := s.Get(nil, p, hash, []byte(key))
	matches := 0
	err = errors.Join(err, s.Scan(p, nil, func(_, enc []byte) error {
		if bytes.Equal(enc, want) {
			matches++
		}
		return nil
	}), s.ScanHeads(p, nil, func(_, head []byte, omitted int) error {
		if bytes.HasPrefix(want, head) && len(head)+omitted == len(want) {
			matches++
		}
		return nil
	}))
	if err != nil || !bytes.Equal(enc, want) || matches != 2 {
		return errors.Join(fmt.Errorf("%s is not the touched record", key), err)
	}
	return nil
}

func touchOptions(table Table) Options {
	opts := small(Options{Disk: emptyDisk(), Table: table})
	withBlobs(&opts)
	return opts
}

// afterPowerLoss returns the options for a copy of what is durable now.
func afterPowerLoss(opts Options, table *memstore.Table) Options {
	survivor := table.Clone()
	opts.Disk, opts.Table = opts.Disk.(*memstore.Disk).Clone().Crash(nil), survivor
	return opts
}

func TestTouchWritesNoValue(t *testing.T) {
	for _, size := range []int{5 << 10, 100_000, 1 << 20} {
		opts := Options{Dir: t.TempDir(), MaxRecordBytes: 2 << 20, ReserveBytes: -1}
		s, stop := running(t, opts)
		put(t, s, "session", 1, size)
		logged := s.Stats().LogBytes
		const touches = 20
		var enc []byte
		for n := range uint64(touches) {
			enc = touch(t, s, "session", n+2)
			if n%4 == 3 {
				flushed(t, s)
			}
			if err := hasRecord(s, "session", enc); err != nil {
				t.Fatal(err)
			}
		}
		each, stored := (s.Stats().LogBytes-logged)/touches, s.blobs.stored.Load()
		if each > 256 || stored > int64(size+record.Overhead) {
			t.Errorf("value of %d bytes: %d are logged per touch, and %d stored in all", size, each, stored)
		}
		stop()
		s, stop = running(t, opts)
		if err := hasRecord(s, "session", enc); err != nil {
			t.Error(err)
		}
		stop()
	}
}

// A touch does not read its value, so reads must find damage: before it is applied, afterwards, and after a replay.
func TestTouchOfADamagedValue(t *testing.T) {
	dir := t.TempDir()
	s, _ := running(t, blobOptions(dir))
	put(t, s, "key", 1, large)
	flushed(t, s)
	touch(t, s, "key", 2)
	name := slices.Max(blobNames(t, dir))
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	data[len(data)-1]++
	crashed := t.TempDir()
	if err := errors.Join(os.WriteFile(name, data, 0o600), os.CopyFS(crashed, os.DirFS(dir))); err != nil {
		t.Fatal(err)
	}
	isCorrupt := func(when string, s *Store) {
		p, hash := place([]byte("key"))
		if _, _, err := s.Get(nil, p, hash, []byte("key")); !errors.Is(err, record.ErrCorrupt) {
			t.Errorf("%s, the get returns %v", when, err)
		}
		if err := s.Scan(p, nil, record.Check); !errors.Is(err, record.ErrCorrupt) {
			t.Errorf("%s, the scan returns %v", when, err)
		}
	}
	isCorrupt("in the overlay", s)
	flushed(t, s)
	isCorrupt("in the table", s)
	s, _ = running(t, blobOptions(crashed))
	isCorrupt("after a replay", s)
}

// touchHead is touch that reads only the head of the record.
func touchHead(t *testing.T, s *Store, key string, n uint64) {
	t.Helper()
	p, hash := place([]byte(key))
	old, omitted, found, known := s.CopyHead(nil, p, hash, []byte(key))
	if !found || !known || !s.TakesTouch(p, omitted) {
		t.Fatalf("%s cannot be touched: found %t, known %t, %d bytes omitted", key, found, known, omitted)
	}
	var r record.Record
	record.View(old, &r)
	r.Ballot.Stamp = record.Stamp(n)
	r.Succeed(record.Version(n), 0, nil)
	insist(t, "touch "+key, func() error {
		w := make(waiter, 1)
		s.Touch(p, hash, []byte(key), record.AppendHead(nil, []byte(key), &r, old, omitted), omitted, w)
		return <-w
	})
}

func TestTouchReadsNoValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, disk := &lookupCounter{Table: memstore.NewTable()}, emptyDisk()
		opts := headOptions(table)
		opts.Disk = disk
		s, stop := running(t, opts)
		defer stop()
		put(t, s, "key", 1, 2*large)
		cooled(t, s, "key")
		disk.SetFaults(memstore.DiskFaults{Read: errors.New("a value is read")})
		for n := range uint64(6) {
			if touchHead(t, s, "key", n+2); n%2 == 1 {
				cooled(t, s, "key")
			}
		}
		disk.SetFaults(memstore.DiskFaults{})
		if n, lookups := got(t, s, "key"), table.lookups.Load(); n != 7 || lookups != 0 {
			t.Errorf("the key holds %d after %d lookups", n, lookups)
		}
	})
}

// An ordered batch stages its touches together, and would lose its order if the queue refused one.
func TestTouchesOfLargeValuesShareTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, size = 16, 100_000
		slow := memstore.NewDisk(memstore.DiskOptions{SyncLatency: func() time.Duration { return time.Millisecond }})
		s, stop := running(t, Options{
			Disk: slow, Table: memstore.NewTable(), CacheBytes: 1 << 20, OverlayBytes: 4 << 20, QueueBytes: 2 * size,
			SegmentBytes: 4 << 20, ReserveBytes: -1,
		})
		defer stop()
		for i := range keys {
			put(t, s, numberedKey(i), 1, size)
		}
		for _, where := range []string{"overlay", "table"} {
			done := make(waiter, keys)
			for i := range keys {
				key := []byte(numberedKey(i))
				p, hash := place(key)
				head, omitted, _, _ := s.CopyHead(nil, p, hash, key)
				s.Touch(p, hash, key, head, omitted, done)
			}
			for range keys {
				if err := <-done; err != nil {
					t.Fatalf("with the values in the %s: %v", where, err)
				}
			}
			flushed(t, s)
		}
	})
}

// A key that is read and touched in turn stays in memory.
func TestTouchKeepsAValueCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opts, disk := headOptions(memstore.NewTable()), emptyDisk()
		opts.Disk = disk
		s, stop := running(t, opts)
		defer stop()
		put(t, s, "cold", 1, large)
		cooled(t, s, "cold")
		put(t, s, "warm", 1, large)
		flushed(t, s)
		touchHead(t, s, "cold", 3)
		got(t, s, "cold")
		disk.SetFaults(memstore.DiskFaults{Read: errors.New("a value is read")})
		for n := uint64(4); n < 7; n++ {
			for _, key := range []string{"warm", "cold"} {
				if touchHead(t, s, key, n); got(t, s, key) != n {
					t.Errorf("%s does not hold %d", key, n)
				}
			}
		}
		disk.SetFaults(memstore.DiskFaults{})
	})
}

// touchWithPowerLosses sets and touches large records. It recovers a copy of the store after each write, and after
// each row that the applier or the collector writes.
func touchWithPowerLosses(t *testing.T) error {
	const keys = 12
	table := &steppingTable{Table: memstore.NewTable()}
	opts := touchOptions(table)
	opts.OverlayBytes, opts.SegmentBytes = 8<<10, 2<<10
	s, err := openStore(opts)
	if err != nil {
		return err
	}
	var acked [keys]atomic.Uint64
	var failure atomic.Pointer[error]
	table.afterRow = func() {
		least := map[string]uint64{}
		for i := range acked {
			least[numberedKey(i)] = acked[i].Load()
		}
		if err := recovers(afterPowerLoss(opts, table.Table), least); err != nil {
			failure.CompareAndSwap(nil, &err)
		}
	}
	stop := begun(t, s)
	defer stop()
	rng := rand.New(rand.NewPCG(1, 2))
	for n := uint64(1); n <= 250 && failure.Load() == nil; n++ {
		i := rng.IntN(1 + rng.IntN(keys))
		if acked[i].Load() == 0 || rng.IntN(3) == 0 {
			put(t, s, numberedKey(i), n, []int{0, 300, large, large}[rng.IntN(4)])
		} else {
			touch(t, s, numberedKey(i), n)
		}
		acked[i].Store(n)
		synctest.Wait()
		table.afterRow()
	}
	time.Sleep(2 * collectIdle)
	if err := failure.Load(); err != nil {
		return *err
	}
	if s.Stats().BlobMoved == 0 {
		t.Error("the collector moved nothing")
	}
	return nil
}

// touchDuringCollection has a touch applied after the collector has found its record live.
func touchDuringCollection(t *testing.T) error {
	table := &steppingTable{Table: memstore.NewTable()}
	var armed atomic.Bool
	var s *Store
	var touched atomic.Pointer[[]byte]
	table.beforeGet = func(key []byte) {
		if string(key[min(recordPrefixLen, len(key)):]) == "last" && armed.CompareAndSwap(true, false) {
			touched.Store(new(touch(t, s, "contested", 2)))
			flushed(t, s)
		}
	}
	s, stop := running(t, touchOptions(table))
	defer stop()
	for _, key := range []string{"contested", "dead-1", "dead-2", "dead-3", "last"} {
		put(t, s, key, 1, large)
		flushed(t, s)
	}
	for _, key := range []string{"dead-1", "dead-2", "dead-3"} {
		purge(t, s, key)
	}
	armed.Store(true)
	time.Sleep(3 * collectIdle)
	if armed.Load() || s.Stats().BlobMoved == 0 {
		t.Fatal("the collector did not run")
	}
	return hasRecord(s, "contested", *touched.Load())
}

// dropBelowATouch loses power after a drop that has not waited for the overlay.
func dropBelowATouch(t *testing.T) error {
	table := memstore.NewTable()
	opts := touchOptions(table)
	s, stop := running(t, opts)
	defer stop()
	put(t, s, "key", 1, large)
	flushed(t, s)
	touch(t, s, "key", 2)
	p, _ := place([]byte("key"))
	if _, _, err := s.Drop(p, nil); err != nil {
		t.Fatal(err)
	}
	return recovers(afterPowerLoss(opts, table), map[string]uint64{"key": 0})
}

// putWithTheSameToken replaces a value by another of its length and token, as a client that chooses tokens can.
func putWithTheSameToken(t *testing.T) error {
	s, stop := running(t, touchOptions(memstore.NewTable()))
	defer stop()
	key := []byte("key")
	put(t, s, "key", 1, large)
	var r record.Record
	record.View(touch(t, s, "key", 2), &r)
	flushed(t, s)
	r.Value[large/2]++
	enc, w := record.Append(nil, key, &r), make(waiter, 1)
	p, hash := place(key)
	s.Put(p, hash, key, enc, w)
	if err := <-w; err != nil {
		t.Fatal(err)
	}
	flushed(t, s)
	return hasRecord(s, "key", enc)
}

// touchOfASecondValue touches a cached value, and later another one of the same length that is not cached.
func touchOfASecondValue(t *testing.T) error {
	s, stop := running(t, headOptions(memstore.NewTable()))
	defer stop()
	put(t, s, "key", 1, large)
	flushed(t, s)
	var r record.Record
	record.View(touch(t, s, "key", 2), &r)
	r.Ballot.Stamp++
	r.Value[0]++
	key, w := []byte("key"), make(waiter, 1)
	p, hash := place(key)
	s.Put(p, hash, key, record.Append(nil, key, &r), w)
	if err := <-w; err != nil {
		return err
	}
	touchHead(t, s, "key", 4)
	flushed(t, s)
	touchHead(t, s, "key", 5)
	enc, _, err := s.Get(nil, p, hash, key)
	return errors.Join(err, record.Check(key, enc))
}

// setDuringTheReadOfATouch has another value with the same checksum reach the table while a get looks for the first.
func setDuringTheReadOfATouch(t *testing.T) error {
	table, key := &steppingTable{Table: memstore.NewTable()}, []byte("key")
	var overtake atomic.Pointer[func()]
	table.beforeGet = func([]byte) {
		if f := overtake.Swap(nil); f != nil {
			(*f)()
		}
	}
	s, stop := running(t, touchOptions(table))
	defer stop()
	put(t, s, "key", 1, large)
	flushed(t, s)
	touched := touch(t, s, "key", 2)
	var r record.Record
	record.View(slices.Clone(touched), &r)
	r.Ballot.Stamp++
	collision := ^crc32.Update(math.MaxUint32, castagnoli, []byte{1})
	subtle.XORBytes(r.Value, r.Value, binary.LittleEndian.AppendUint32([]byte{1}, collision))
	later := record.Append(nil, key, &r)
	p, hash := place(key)
	overtake.Store(new(func() {
		w := make(waiter, 1)
		s.Put(p, hash, key, later, w)
		if err := <-w; err != nil {
			t.Error(err)
		}
		flushed(t, s)
	}))
	if enc, _, err := s.Get(nil, p, hash, key); err != nil || !bytes.Equal(enc, touched) && !bytes.Equal(enc, later) {
		return errors.Join(errors.New("the get returns a record that was never written"), err)
	}
	return nil
}

func damageBelowATouch(t *testing.T) error {
	opts, disk := headOptions(memstore.NewTable()), emptyDisk()
	opts.Disk = disk
	s, stop := running(t, opts)
	defer stop()
	put(t, s, "key", 1, large)
	cooled(t, s, "key")
	touchHead(t, s, "key", 2)
	disk.SetFaults(memstore.DiskFaults{Read: errors.New("unreadable")})
	p, hash := place([]byte("key"))
	if _, _, err := s.Get(nil, p, hash, []byte("key")); !errors.Is(err, record.ErrCorrupt) {
		return fmt.Errorf("the get has not found the damage: %v", err)
	}
	return checkForgotten(s, p, []byte("key"))
}

// flickeringTable fails the lookups of records until a time.
type flickeringTable struct {
	Table
	until atomic.Int64
}

func (f *flickeringTable) Get(dst, key []byte) ([]byte, bool, error) {
	if key[0] == spaceRecord && time.Now().UnixNano() < f.until.Load() {
		return dst, false, record.ErrCorrupt
	}
	return f.Table.Get(dst, key)
}

func unreadableRowBelowATouch(t *testing.T) error {
	table := &flickeringTable{Table: memstore.NewTable()}
	s, stop := running(t, touchOptions(table))
	defer stop()
	put(t, s, "key", 1, large)
	flushed(t, s)
	enc := touch(t, s, "key", 2)
	table.until.Store(time.Now().Add(5 * time.Second).UnixNano())
	s.flush()
	time.Sleep(6 * time.Second)
	return hasRecord(s, "key", enc)
}

// A row that stays unreadable costs its touch, which is reported, but not its value.
func TestTouchOfARowThatReturnsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := &flickeringTable{Table: memstore.NewTable()}
		s, stop := running(t, touchOptions(table))
		defer stop()
		put(t, s, "key", 1, large)
		flushed(t, s)
		touch(t, s, "key", 2)
		table.until.Store(time.Now().Add(20 * time.Second).UnixNano())
		s.flush()
		time.Sleep(21 * time.Second)
		if p, _ := place([]byte("key")); !s.HasLost(p) || got(t, s, "key") != 1 || s.Failure() != nil {
			t.Errorf("lost: %t; failure: %v", s.HasLost(p), s.Failure())
		}
	})
}

// namedValuesLikeTouches loses power after the write of a named value whose checksum begins with touchTag.
func namedValuesLikeTouches(t *testing.T) error {
	table := memstore.NewTable()
	opts := touchOptions(table)
	s, stop := running(t, opts)
	defer stop()
	for n := 0; ; n++ {
		value := fmt.Sprint("a named value, number ", n)
		if checksumMeta("name", []byte(value))[0] != touchTag {
			continue
		}
		meta(t, s, "name", "an earlier value")
		meta(t, s, "name", value)
		again, err := openStore(afterPowerLoss(opts, table))
		if err != nil {
			return fmt.Errorf("the store does not start: %w", err)
		}
		flushed(t, s)
		replayed, err := again.Meta("name")
		applied, failure := s.Meta("name")
		if err = errors.Join(err, failure, again.Close()); string(replayed) != value || string(applied) != value {
			return errors.Join(errors.New("the named value has changed"), err)
		}
		return err
	}
}

// Values that stay in the table are touched there, and the overlay bounds how many a batch brings.
func TestTouchOfAValueInTheTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := memstore.NewTable()
		opts := small(Options{Disk: emptyDisk(), Table: table})
		s, stop := running(t, opts)
		defer stop()
		put(t, s, "key", 1, large)
		flushed(t, s)
		applied := s.appliedID.Load()
		var enc []byte
		for n := range uint64(50) {
			enc = touch(t, s, "key", n+2)
			if err := hasRecord(s, "key", enc); err != nil {
				t.Fatal(err)
			}
		}
		if synctest.Wait(); s.appliedID.Load() == applied || s.blobs.stored.Load() != 0 {
			t.Error("the touches have not filled the overlay, or the value has left the table")
		}
		if err := recovers(afterPowerLoss(opts, table), map[string]uint64{"key": 51}); err != nil {
			t.Error(err)
		}
		flushed(t, s)
		if err := hasRecord(s, "key", enc); err != nil {
			t.Error(err)
		}
	})
}

func TestPutWithTheSameToken(t *testing.T) { mustPass(t, putWithTheSameToken) }

var touchStories = []struct {
	mutant, symptom string
	story           func(*testing.T) error
}{
	{"store.TouchKeepsValue", "was acknowledged", touchWithPowerLosses},
	{"store.TouchMoved", "is not the touched record", touchDuringCollection},
	{"store.TouchDropped", "record: corrupt", dropBelowATouch},
	{"store.TouchBase", "record: corrupt", touchAboveABaseFile},
	{"store.TouchBeside", "checksum mismatch", touchOfASecondValue},
	{"store.TouchOvertaken", "never written", setDuringTheReadOfATouch},
	{"store.TouchAfterDamage", "vouches", damageBelowATouch},
	{"store.TouchOnlyRecords", "does not start", namedValuesLikeTouches},
	{"store.TouchPatient", "is not the touched record", unreadableRowBelowATouch},
}

func TestTouchStories(t *testing.T) {
	for _, s := range touchStories {
		t.Run(s.mutant, func(t *testing.T) { mustPass(t, s.story) })
	}
}

func TestTouchMutants(t *testing.T) {
	for _, s := range touchStories {
		t.Run(s.mutant, func(t *testing.T) {
			mutant.Catch(t, s.symptom, func() error { return simulate(t, 0, s.story) }, s.mutant)
		})
	}
}
