package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/memstore"
	"kai/node/record"
)

// steppingTable calls afterRow between the rows of each Apply, and beforeGet before each Get.
type steppingTable struct {
	*memstore.Table
	afterRow  func()
	beforeGet func(key []byte)
}

func (t *steppingTable) Apply(rows []Row) error {
	for i := range rows {
		if err := t.Table.Apply(rows[i : i+1]); err != nil {
			return err
		}
		if t.afterRow != nil {
			t.afterRow()
		}
	}
	return nil
}

func (t *steppingTable) Get(dst, key []byte) ([]byte, bool, error) {
	if t.beforeGet != nil {
		t.beforeGet(key)
	}
	return t.Table.Get(dst, key)
}

func TestPowerLossAfterEachRow(t *testing.T) { mustPass(t, losePowerAfterEachRow) }

// losePowerAfterEachRow overwrites large records, and recovers a copy of the store after each row that the applier or
// the collector writes.
func losePowerAfterEachRow(t *testing.T) error {
	const keys = 40
	disk, table := emptyDisk(), &steppingTable{Table: memstore.NewTable()}
	opts := small(Options{Disk: disk, Table: table})
	opts.OverlayBytes, opts.SegmentBytes = 8<<10, 4<<10
	withBlobs(&opts)
	s, err := openStore(opts)
	if err != nil {
		return err
	}
	var acked [keys]atomic.Uint64
	var failure error
	table.afterRow = func() {
		if failure != nil {
			return
		}
		least := map[string]uint64{}
		for i := range acked {
			least[numberedKey(i)] = acked[i].Load()
		}
		survivor := table.Clone()
		after := opts
		after.Disk, after.Table = disk.Clone().Crash(nil), survivor
		failure = recovers(after, least)
	}
	stop := begun(t, s)
	rng := rand.New(rand.NewPCG(1, 2))
	for n := range uint64(200) {
		i := rng.IntN(keys)
		put(t, s, numberedKey(i), n+1, []int{0, 300, large, large}[rng.IntN(4)])
		acked[i].Store(n + 1)
		synctest.Wait()
	}
	time.Sleep(2 * collectIdle)
	stop()
	if s.Stats().BlobMoved == 0 {
		t.Error("the collector moved nothing")
	}
	return failure
}

// recovers opens a store and collects its garbage. Each key must then be at least as new as given, and no file may
// count more live bytes than it has.
func recovers(opts Options, least map[string]uint64) error {
	s, err := openAfterCrash(opts)
	if err != nil {
		return err
	}
	defer s.Close()
	c := &collector{s: s}
	for c.round() {
		c.removeRetired()
	}
	for key, n := range least {
		p, hash := place([]byte(key))
		enc, _, err := s.Get(nil, p, hash, []byte(key))
		if have := uint64(record.PeekBallot(enc).Stamp); err != nil || have < n {
			return errors.Join(fmt.Errorf("%s is %d, but %d was acknowledged", key, have, n), err)
		}
	}
	_, garbage := s.blobs.usage()
	if err := s.blobs.Verify(unpaced); err != nil {
		return err
	}
	if _, counted := s.blobs.usage(); counted != garbage {
		return fmt.Errorf("%d bytes of garbage were hidden", counted-garbage)
	}
	return nil
}

func TestCollectorKeepsNewerWrites(t *testing.T) { mustPass(t, overwriteDuringCollection) }

// The applier overwrites a record after the collector has found it live.
func overwriteDuringCollection(t *testing.T) error {
	table := &steppingTable{Table: memstore.NewTable()}
	opts := small(Options{Disk: emptyDisk(), Table: table})
	withBlobs(&opts)
	var armed atomic.Bool
	var s *Store
	table.beforeGet = func(key []byte) {
		if string(key[min(recordPrefixLen, len(key)):]) == "last" && armed.CompareAndSwap(true, false) {
			put(t, s, "contested", 2, large)
			flushed(t, s)
		}
	}
	s, stop := running(t, opts)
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
	if have := got(t, s, "contested"); have != 2 || armed.Load() {
		return fmt.Errorf("the record is %d", have)
	}
	return nil
}

func TestScanOutlivesCollection(t *testing.T) { mustPass(t, scanDuringCollection) }

// A scan sees the table as of its start, so it follows pointers into files that have been collected since.
func scanDuringCollection(t *testing.T) error {
	opts := small(Options{Disk: emptyDisk(), Table: memstore.NewTable()})
	withBlobs(&opts)
	s, stop := running(t, opts)
	defer stop()
	putLarge(t, s, 100, 1)
	flushed(t, s)
	var once sync.Once
	err := s.Scan(ring.Partition(1), nil, func(key, enc []byte) error {
		once.Do(func() {
			putLarge(t, s, 100, 2)
			time.Sleep(3 * collectIdle)
		})
		return record.Check(key, enc)
	})
	during := s.Stats().BlobBytes
	time.Sleep(2 * collectEvery)
	if after := s.Stats().BlobBytes; err == nil && after >= during {
		return fmt.Errorf("%d bytes during the scan, %d after it", during, after)
	}
	return err
}

// The applier and the collector take turns, so one may be waiting for the lock when the other fails. It must not
// record the size of entries that never reached the file.
func TestNothingIsCommittedAfterAFailedBlobWrite(t *testing.T) {
	disk := emptyDisk()
	opts := small(Options{Disk: disk, Table: memstore.NewTable()})
	withBlobs(&opts)
	s, err := openStore(opts)
	if err != nil {
		t.Fatal(err)
	}
	apply := func(key string) error {
		p, _ := place([]byte(key))
		return s.applyRows([]Row{{Key: appendTableKey(nil, p, []byte(key)), Value: counted([]byte(key), 1, large)}})
	}
	if err := apply("kept"); err != nil {
		t.Fatal(err)
	}
	disk.SetFaults(memstore.DiskFaults{Write: syscall.ENOSPC})
	if err := apply("refused"); !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
	disk.SetFaults(memstore.DiskFaults{})
	if s.blobs.move(nil, nil) == nil || apply("later") == nil {
		t.Error("a commit followed the failure")
	}
	if err := errors.Join(s.Close(), recovers(opts, map[string]uint64{"kept": 1})); err != nil {
		t.Error(err)
	}
}
