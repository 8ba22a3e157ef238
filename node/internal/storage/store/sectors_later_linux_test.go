package store

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/drive"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/testwait"
	"kai/node/record"
)

// In these stories a drive fails for longer than the store waits, and then returns the right bytes after all.

// wrongForAWhile has the only copy of a sector read wrongly, however often the store asks.
func wrongForAWhile(t *testing.T, place string) error {
	v, name, offset := withPlace(t, place)
	v.alone = true
	v.Break(drive.Wrong, v.Sector(name, offset))
	v.Uncache(name)
	v.must(v.start())
	n, err := v.missing()
	if v.must(err); n == 0 {
		t.Fatal("no record needs the sector")
	}
	for p := range ring.Partition(testPartitions) {
		_ = v.salvagePartition(v.badger, p) // it reports the sector
	}
	_ = v.verify(unpaced)
	v.must(v.Failure())
	v.stop()
	v.Heal()
	v.Uncache(name)
	v.stop = func() {}
	return v.lost()
}

func TestOnlyCopyOutlastsWrongReadsOnADrive(t *testing.T) {
	for _, place := range []string{"table block", "base block"} {
		t.Run(place, func(t *testing.T) {
			t.Parallel()
			if err := wrongForAWhile(t, place); err != nil {
				t.Error(err)
			}
		})
	}
}

// startedWithout returns a store whose start has gone on without a sector, and which has compacted that file since.
func startedWithout(t *testing.T, fault drive.Fault) (v onDrive, missing int) {
	v, name, offset := withPlace(t, "table block")
	v.Break(fault, v.Sector(name, offset))
	v.Uncache(name)
	crash := "goroutine 1 [running]:\ngithub.com/dgraph-io/badger\n" // the start verifies all files after that
	v.must(os.WriteFile(filepath.Join(v.dir, "crash"), []byte(crash), 0o600))
	v.must(v.start())
	for i := 0; slices.Contains(v.files("table/*.sst"), name); i++ {
		v.write(fmt.Sprint("new", i, "-"), 50, 1800)
	}
	missing, err := v.missing()
	if v.must(err); missing == 0 {
		t.Fatal("no record needs the sector")
	}
	return v, missing
}

func (v onDrive) awaitReinstated() {
	v.Heal()
	testwait.Until(v.t, "the sector is read again", func() bool {
		signal(v.salvage.wake)
		return !v.badger.AwaitsRetry()
	})
}

func TestRecordsReturnWithTheirSectorOnADrive(t *testing.T) {
	for name, fault := range map[string]drive.Fault{"unreadable": drive.Unreadable, "wrong": drive.Wrong} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v, _ := startedWithout(t, fault)
			v.restart()
			v.awaitReinstated()
			v.mustBeSound(0)
		})
	}
}

// overwrittenMeanwhile has newer records for the keys of the sector by the time that it returns.
func overwrittenMeanwhile(t *testing.T) error {
	v, _ := startedWithout(t, drive.Wrong)
	v.write("old", 200, 300)
	v.restart() // so that they are in the table
	v.awaitReinstated()
	v.restart()
	for i := range 200 {
		key := fmt.Appendf(nil, "old%04d", i)
		p, hash := place(key)
		enc, _, err := v.Get(nil, p, hash, key)
		if err != nil || !slices.Equal(enc, counted(key, v.stamps[string(key)], 300)) {
			return fmt.Errorf("sound records are lost: %s has gone back (%v)", key, err)
		}
	}
	return nil
}

func TestReturningSectorReplacesNothingNewerOnADrive(t *testing.T) {
	t.Parallel()
	if err := overwrittenMeanwhile(t); err != nil {
		t.Error(err)
	}
}

func TestAcceptedLossIsFinalOnADrive(t *testing.T) {
	t.Parallel()
	v, missing := startedWithout(t, drive.Wrong)
	v.acceptLoss()
	v.awaitReinstated()
	v.mustBeSound(missing)
	if n, _ := v.missing(); n != missing {
		t.Errorf("%d records are missing, and were %d when the loss was accepted", n, missing)
	}
}

func TestMutantsOfReturningSectors(t *testing.T) {
	for name, story := range map[string]func(*testing.T) error{
		"salvage.OnlyCopy":  func(t *testing.T) error { return wrongForAWhile(t, "table block") },
		"salvage.KeepNewer": overwrittenMeanwhile,
	} {
		t.Run(name, func(t *testing.T) {
			drive.Mount(t, t.TempDir()) // which skips the test where the story would be skipped
			mutant.Catch(t, "sound records are lost", func() error { return story(t) }, name)
		})
	}
}

// writeWide writes a record of three sectors. It has no zeros, which stand for the bytes of an unreadable sector.
func (v onDrive) writeWide(name string) {
	key, done := []byte(name), replacing{make(waiter, 1), 0}
	p, hash := place(key)
	v.Put(p, hash, key, record.Append(nil, key, &record.Record{
		Ballot: record.Ballot{Epoch: 1, Stamp: 1}, Version: 1, CAS: 1, Kind: record.Value,
		Value: slices.Repeat([]byte("x"), 3*drive.SectorBytes),
	}), done)
	v.must(<-done.waiter)
	v.stamps[name] = 1
}

// The sector lies within one record of the log, which the replay passes over.
func TestRecordOfTheLogReturnsWithItsSectorOnADrive(t *testing.T) {
	for name, overwritten := range map[string]int{"newest": 0, "overwritten": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := newOnDrive(t)
			v.wide = true
			v.restart()
			v.writeWide("wide0000")
			v.write("wide", overwritten, 300)
			v.write("logged", 5, 300)
			v.kill()
			v.move()
			name, offset := v.find("log/*.log", "wide0000")
			v.makeUnreadable(name, offset+drive.SectorBytes+100)
			v.must(v.start())
			if n, err := v.missing(); n != 1-overwritten || err != nil {
				t.Fatalf("%d records are missing: %v", n, err)
			}
			v.restart()
			v.awaitReinstated()
			v.mustBeSound(0)
		})
	}
}
