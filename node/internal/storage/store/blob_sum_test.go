package store

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/test/memstore"
	"kai/node/record"
)

// countingDisk counts the bytes that are read from blob files.
type countingDisk struct {
	*memstore.Disk
	read *atomic.Int64
}

type countingFile struct {
	File
	read *atomic.Int64
}

func (d countingDisk) Open(name string) (File, error) {
	f, err := d.Disk.Open(name)
	if err != nil || !strings.HasSuffix(name, blobSuffix) {
		return f, err
	}
	return countingFile{f, d.read}, nil
}

func (f countingFile) ReadAt(p []byte, off int64) (int, error) {
	f.read.Add(int64(len(p)))
	return f.File.ReadAt(p, off)
}

func countingOptions(read *atomic.Int64) Options {
	opts := small(Options{Disk: countingDisk{emptyDisk(), read}, Table: memstore.NewTable()})
	withBlobs(&opts)
	return opts
}

func TestEmptiedBlobFilesAreNotRead(t *testing.T) {
	const keys = 300
	// Release 0.6.0 drops the field of the state, and does not maintain the sums.
	for _, olderRelease := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var read atomic.Int64
			opts := countingOptions(&read)
			s, stop := running(t, opts)
			putLarge(t, s, keys, 1)
			stop()
			if olderRelease {
				st, err := readState(opts.Table)
				st.Summed = false
				if err = errors.Join(err, opts.Table.Apply([]Row{st.row()})); err != nil {
					t.Fatal(err)
				}
			}
			opts.OverlayBytes = 1 << 20 // one batch has all purges, so no file is nearly empty for a while
			s, stop = running(t, opts)
			defer stop()
			for i := range keys {
				purge(t, s, numberedKey(i))
			}
			for i := range 50 { // the newest chunk is a batch of its own
				put(t, s, "small", uint64(i), 0)
			}
			time.Sleep(3 * collectIdle)
			if st := s.Stats(); st.BlobBytes != 0 || read.Load() > 0 != olderRelease {
				t.Errorf("older release: %v; %d bytes are left, %d were read", olderRelease, st.BlobBytes, read.Load())
			}
			if err := opts.Table.Scan([]byte{spaceBlob}, []byte{spaceBlobSum + 1}, func(key, _ []byte) error {
				return fmt.Errorf("the row %q is left", key)
			}); err != nil {
				t.Error(err)
			}
		})
	}
}

// freeTwice has the pointer to one of two entries return after it was replaced, as the loss of a block can. Both have
// one size, so the file's live bytes reach zero.
func freeTwice(t *testing.T) error {
	table := memstore.NewTable()
	s, stop := running(t, touchOptions(table))
	defer stop()
	put(t, s, "back", 1, large)
	put(t, s, "kept", 1, large)
	flushed(t, s)
	p, _ := place([]byte("back"))
	key := appendTableKey(nil, p, []byte("back"))
	pointer, _, err := table.Get(nil, key)
	s.applyMu.Lock()
	for range 2 {
		err = errors.Join(err, table.Apply([]Row{{Key: key, Value: pointer}}))
		err = errors.Join(err, s.blobs.apply([]Row{{Key: key, Delete: true}}))
	}
	s.applyMu.Unlock()
	time.Sleep(3 * collectIdle)
	p, hash := place([]byte("kept"))
	_, _, failure := s.Get(nil, p, hash, []byte("kept"))
	return errors.Join(err, failure)
}

func TestFileWithoutLiveBytesKeepsItsRecords(t *testing.T) { mustPass(t, freeTwice) }

func TestGetHeadReadsNoValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var read atomic.Int64
		s, stop := running(t, countingOptions(&read))
		defer stop()
		put(t, s, "large", 1, large)
		put(t, s, "small", 2, 0)
		flushed(t, s)
		put(t, s, "recent", 3, large)
		for _, key := range []string{"large", "small", "recent", "absent"} {
			p, hash := place([]byte(key))
			head, omitted, found, err := s.GetHead([]byte("kept"), p, hash, []byte(key))
			if read.Load() > 0 {
				t.Fatalf("%s: %d bytes were read", key, read.Load())
			}
			enc, there, failure := s.GetInBulk([]byte("kept"), p, hash, []byte(key))
			read.Store(0)
			if err := errors.Join(err, failure); err != nil || found != there || found != (key != "absent") ||
				string(head) != string(enc[:len(enc)-omitted]) || omitted > 0 != (key == "large") ||
				found && record.Check([]byte(key), enc[len("kept"):]) != nil {
				t.Errorf("%s: found %v, a head of %d bytes and %d omitted, for %d: %v",
					key, found, len(head), omitted, len(enc), err)
			}
		}
	})
}

// freeing is a writer that knows the size of the value that it replaces.
type freeing struct {
	waiter
	bytes uint32
}

func (f freeing) Frees() uint32 { return f.bytes }

// Values that free nothing wait for a whole batch, which keeps a partition's records together. Deletions do not.
func TestOverlayIsAppliedEarlyOnlyToFreeSpace(t *testing.T) {
	const keys = 100
	bubble(t, withBlobs, func(t *testing.T, s *Store, _ *memstore.Disk, _ *memstore.Table) {
		putLarge(t, s, keys, 1)
		time.Sleep(3 * collectIdle)
		flushed(t, s)
		before := s.Stats().BlobBytes
		key, w := []byte("new"), make(waiter, 1)
		p, hash := place(key)
		enc := record.Append(nil, key, &record.Record{Kind: record.Value, Value: make([]byte, large)})
		s.Put(p, hash, key, enc, freeing{w, 0})
		time.Sleep(5 * collectIdle)
		if err, now := <-w, s.Stats().BlobBytes; err != nil || now != before {
			t.Fatalf("the blob files went from %d to %d bytes: %v", before, now, err)
		}
		for i := range keys {
			key := []byte(numberedKey(i))
			p, hash := place(key)
			s.Purge(p, hash, key, freeing{w, large})
			if err := <-w; err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(3 * collectIdle)
		if now := s.Stats().BlobBytes; now > 2*large {
			t.Errorf("%d of %d bytes remain", now, before)
		}
	})
}

// touchAboveABaseFile touches a record that is large for the table, but lies in a base file, and then loses power.
func touchAboveABaseFile(t *testing.T) error {
	table := memstore.NewTable()
	opts := touchOptions(table)
	opts.Bases.MinBytes = 1
	s, stop := running(t, opts)
	defer stop()
	key := []byte("key")
	p, _ := place(key)
	w := s.Receive(t.Context(), p, large)
	enc := record.Append(nil, key, &record.Record{
		Ballot: record.Ballot{Epoch: 1, Stamp: 1}, Kind: record.Value, Value: make([]byte, large),
	})
	if !w.Takes(len(enc)) {
		t.Fatal("a base file does not take the record")
	}
	err := w.Add(key, enc)
	files, failure := w.Finish()
	if err := errors.Join(err, failure, s.Attach(p, files)); err != nil {
		t.Fatal(err)
	}
	files.Release()
	touch(t, s, "key", 2)
	return recovers(afterPowerLoss(opts, table), map[string]uint64{"key": 2})
}

// freeBesideAShortEntry replaces an entry that begins in the same slot as a shorter one, which stays.
func freeBesideAShortEntry(t *testing.T) error {
	s, stop := running(t, touchOptions(memstore.NewTable()))
	defer stop()
	put(t, s, "short", 1, 200)
	flushed(t, s)
	put(t, s, "long", 1, 3*large)
	flushed(t, s)
	purge(t, s, "long")
	time.Sleep(3 * collectIdle)
	p, hash := place([]byte("short"))
	_, _, err := s.Get(nil, p, hash, []byte("short"))
	if err == nil && s.Stats().BlobGarbage > 0 {
		return errors.New("the file was not collected")
	}
	return err
}

func TestShortEntryOutlivesItsNeighbor(t *testing.T) { mustPass(t, freeBesideAShortEntry) }
