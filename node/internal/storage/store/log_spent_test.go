package store

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"kai/node/internal/test/memstore"
)

// countingLog counts the bytes that are read from the log.
type countingLog countingDisk

func (d countingLog) Open(name string) (File, error) {
	file, err := d.Disk.Open(name)
	if err != nil || !strings.HasSuffix(name, segmentSuffix) {
		return file, err
	}
	return countingFile{file, d.read}, nil
}

func TestStartReadsTheLogOnlyAfterACrash(t *testing.T) {
	for _, crash := range []bool{false, true} {
		var read atomic.Int64
		opts := small(Options{Disk: countingLog{emptyDisk(), &read}, Table: memstore.NewTable()})
		s, stop := running(t, opts)
		for i := range 100 {
			put(t, s, fmt.Sprint(i), 1, 500)
		}
		if crash {
			s.Abort()
		}
		stop()
		s, _ = running(t, opts)
		if (read.Load() > 0) != crash {
			t.Errorf("crash: %v, and the start read %d bytes of the log", crash, read.Load())
		}
		for i := range 100 {
			if got(t, s, fmt.Sprint(i)) != 1 {
				t.Fatalf("crash: %v, and key %d is lost", crash, i)
			}
		}
	}
}

// stopOnAFullDisk stops a store that has no room to bring its log into the table.
func stopOnAFullDisk(t *testing.T) error {
	disk := emptyDisk()
	opts := small(Options{Disk: disk, Table: memstore.NewTable()})
	opts.ReserveBytes = 0
	s, stop := running(t, opts)
	put(t, s, "key", 1, 0)
	synctest.Wait() // the store creates a spare segment in the background
	disk.SetFree(2 << 20)
	stop()
	disk.SetCapacity(0)
	if s, stop = running(t, opts); !s.CleanStop() {
		t.Fatal("the stop was not noted")
	}
	defer stop()
	if got(t, s, "key") != 1 {
		return errors.New("an acknowledged write is lost")
	}
	return nil
}

func TestLogThatTheStopCouldNotApplyIsRead(t *testing.T) { mustPass(t, stopOnAFullDisk) }

// The directory as of a clean stop, with the log of the next run copied into it.
func TestLaterLogBesideASpentOneIsRefused(t *testing.T) {
	dir, mixed := t.TempDir(), t.TempDir()
	s, stop := running(t, small(Options{Dir: dir}))
	put(t, s, "first", 1, 0)
	stop()
	if err := os.CopyFS(mixed, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	later := filepath.Join("log", segmentName(s.segments.newest()+1))
	s, stop = running(t, small(Options{Dir: dir}))
	put(t, s, "second", 2, 0)
	stop()
	if err := os.Rename(filepath.Join(dir, later), filepath.Join(mixed, later)); err != nil {
		t.Fatal(err)
	}
	s, err := openStore(small(Options{Dir: mixed}))
	if err == nil {
		err = s.Close()
	}
	if !errors.Is(err, ErrLogCorrupt) {
		t.Errorf("got %v, want a corrupt log", err)
	}
}
