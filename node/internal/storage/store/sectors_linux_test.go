package store

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/medium"
	"kai/node/internal/test/drive"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/testwait"
)

// onDrive is a stopped store whose files are on a drive with bad sectors.
type onDrive struct {
	*salvaged
	*drive.Drive
}

// newOnDrive returns a store with records in every kind of file.
func newOnDrive(t *testing.T) onDrive {
	v := newSalvaged(t)
	v.attach()
	v.write("garbage", 100, 300)
	v.write("large", 10, 3000)
	v.write("old", 200, 300)
	v.restart()
	v.write("garbage", 100, 300)
	v.restart()
	return onDrive{salvaged: v}
}

// move copies the files of the stopped or killed store to a drive.
func (v *onDrive) move() {
	to := filepath.Join(v.t.TempDir(), "drive")
	forking.RLock()
	defer forking.RUnlock()
	v.Drive = drive.Mount(v.t, to)
	v.must(os.CopyFS(filepath.Join(to, "data"), os.DirFS(v.dir)))
	v.dir = filepath.Join(to, "data")
}

func stoppedOnDrive(t *testing.T) onDrive {
	v := newOnDrive(t)
	v.stop()
	v.move()
	return v
}

// killedOnDrive has records that are only in the log of a memtable, and others that are only in the commit log.
func killedOnDrive(t *testing.T) onDrive {
	v := newOnDrive(t)
	v.write("memtable", 250, 300)
	v.flush()
	v.write("logged", 60, 300)
	v.kill()
	v.move()
	return v
}

// find returns the first of the matching files that has the text, and its offset there.
func (v onDrive) find(pattern, text string) (name string, offset int64) {
	v.t.Helper()
	for _, name := range v.files(pattern) {
		content, err := os.ReadFile(name)
		v.must(err)
		if text == "" {
			return name, int64(len(content)) - 1
		}
		if at := bytes.Index(content, []byte(text)); at >= 0 {
			return name, int64(at)
		}
	}
	v.t.Fatalf("no file %s has %q", pattern, text)
	return "", 0
}

func (v onDrive) makeUnreadable(name string, offset int64) {
	v.Break(drive.Unreadable, v.Sector(name, offset))
	v.Uncache(name)
}

// lost restarts the store on a sound drive, and returns an error unless it has every record.
func (v onDrive) lost() error {
	v.Heal()
	v.stop()
	if err := v.start(); err != nil {
		return fmt.Errorf("sound records are lost: %w", err)
	}
	if n, _ := v.missing(); n > 0 {
		return fmt.Errorf("%d sound records are lost", n)
	}
	return nil
}

// sectorPlaces has a place in each kind of file. An empty text is the end of the file.
var sectorPlaces = map[string]struct {
	files, text string
	killed      bool
}{
	"table block": {"table/*.sst", "old01", false},
	"table index": {"table/*.sst", "", false},
	"base block":  {"base/*.base", "moved1", false},
	"base index":  {"base/*.base", "", false},
	"blob":        {"blobs/*.blob", "large0004", false},
	"manifest":    {"table/MANIFEST", "Bdgr", false},
	"memtable":    {"table/*.mem", "memtable0240", true},
	"log":         {"log/*.log", "logged0030", true},
	"end of log":  {"log-end", "", true},
}

func withPlace(t *testing.T, place string) (v onDrive, name string, offset int64) {
	at := sectorPlaces[place]
	if at.killed {
		v = killedOnDrive(t)
	} else {
		v = stoppedOnDrive(t)
	}
	if at.files == "log-end" {
		v.must(os.WriteFile(filepath.Join(v.dir, at.files), []byte("torn"), 0o600))
	}
	name, offset = v.find(at.files, at.text)
	return v, name, offset
}

// wrongRead has the page cache hold a wrong page while the store starts, serves and is told to give up its damage.
func wrongRead(t *testing.T, place string) error {
	v, name, offset := withPlace(t, place)
	v.Misread(name, offset)
	if err := v.start(); err != nil {
		return fmt.Errorf("sound records are lost: %w", err)
	}
	for p := range ring.Partition(testPartitions) {
		insist(t, "discard", func() error { return v.DiscardDamage(p) })
	}
	return v.lost()
}

func TestWrongReadCostsNothingOnADrive(t *testing.T) {
	for place := range sectorPlaces {
		t.Run(place, func(t *testing.T) {
			t.Parallel()
			if err := wrongRead(t, place); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestWrongReadEndsWithoutAnOperatorOnADrive(t *testing.T) {
	for _, place := range []string{"table block", "base block", "blob"} {
		t.Run(place, func(t *testing.T) {
			t.Parallel()
			v, name, offset := withPlace(t, place)
			v.Misread(name, offset)
			v.must(v.start())
			testwait.Until(t, "every record is served", func() bool {
				n, err := v.missing()
				v.must(err)
				return n == 0
			})
			v.mustBeSound(0)
			if aside := v.files("table/*.damaged"); len(aside) > 0 {
				t.Errorf("%v were set aside", aside)
			}
		})
	}
}

// passingError has a sector fail for two seconds, in which the store starts and is told to give up its damage.
func passingError(t *testing.T, place string) error {
	v, name, offset := withPlace(t, place)
	v.makeUnreadable(name, offset)
	done := make(chan error)
	go func() {
		err := v.start()
		for p := ring.Partition(0); p < testPartitions && err == nil; p++ {
			err = v.DiscardDamage(p)
		}
		done <- err
	}()
	testwait.Until(t, "the sector is read", func() bool { return v.Counts().Reads > 0 })
	time.Sleep(2 * time.Second)
	v.Heal()
	if err := <-done; err != nil {
		return fmt.Errorf("sound records are lost: %w", err)
	}
	return v.lost()
}

func TestPassingErrorCostsNothingOnADrive(t *testing.T) {
	for place := range sectorPlaces {
		t.Run(place, func(t *testing.T) {
			t.Parallel()
			if err := passingError(t, place); err != nil {
				t.Error(err)
			}
		})
	}
}

// leftAlone has a needed sector fail while the store serves, and nobody gives it up.
func leftAlone(t *testing.T, place string) error {
	v, name, offset := withPlace(t, place)
	v.makeUnreadable(name, offset)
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
	return v.lost()
}

func TestNeededSectorIsLeftAloneOnADrive(t *testing.T) {
	for _, place := range []string{"table block", "base block", "blob"} {
		t.Run(place, func(t *testing.T) {
			t.Parallel()
			if err := leftAlone(t, place); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestUnneededSectorCostsNothingOnADrive(t *testing.T) {
	for name, files := range map[string]string{"table": "table/*.sst", "base": "base/*.base"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := newOnDrive(t)
			var moved []string
			for key := range v.stamps {
				if key >= "moved0500" && key < "moved1000" {
					moved = append(moved, key)
				}
			}
			v.writeKeys(moved, 300)
			v.write("old", 200, 300)
			v.stop()
			v.move()
			v.makeUnreadable(v.find(files, map[string]string{"table": "old01", "base": "moved07"}[name]))
			v.must(v.start())
			v.mustBeSound(0)
			if v.Counts().Reads == 0 {
				t.Error("the sector was not read")
			}
		})
	}
}

// The sector holds only the new pointers of records that the collector has moved. The old ones match the tallies too.
func TestMovedRecordsNeedTheirSector(t *testing.T) {
	v := newSalvaged(t)
	v.write("large", 600, 2100)
	v.restart()
	for _, name := range v.files("blobs/*.blob") {
		id, _ := parseBlobName(filepath.Base(name))
		v.blobs.taint(v.blobs.file(id), errors.New("the test has it collected"))
		v.awaitRemoval(name)
	}
	v.restart()
	names := v.files("table/*.sst")
	newest := names[len(names)-1]
	content, err := os.ReadFile(newest)
	v.must(err)
	at := int64(len(content) / 2)
	all := make([]ring.Partition, testPartitions)
	for i := range all {
		all[i] = ring.Partition(i)
	}
	v.salvage.discarding.Lock()
	defer v.salvage.discarding.Unlock()
	if !v.unneeded(all[1:], nil) {
		t.Error("a sound store does not match its tallies")
	}
	if v.unneeded(all, []medium.Part{{Name: newest, From: at, To: at + 1}}) {
		t.Error("the new pointers count as unneeded")
	}
}

func TestLastingErrorCostsItsSectorOnADrive(t *testing.T) {
	for place, mayLack := range map[string]int{
		"table block": 24, "base block": 24, "base index": 24, "blob": 3, "end of log": 0,
	} {
		t.Run(place, func(t *testing.T) {
			t.Parallel()
			v, name, offset := withPlace(t, place)
			v.makeUnreadable(name, offset)
			v.must(v.start())
			_, err := v.missing()
			v.must(err)
			v.acceptLoss()
			if mayLack > 0 && len(v.files("table/*.damaged")) == 0 {
				t.Error("nothing was kept")
			}
			v.mustBeSound(mayLack)
		})
	}
}

// startWithoutSector has a start fail on an error that outlasts its patience, and then passes.
func startWithoutSector(t *testing.T, files, text string, killed bool) error {
	v := stoppedOnDrive
	if killed {
		v = killedOnDrive
	}
	s := v(t)
	names := s.files(files)
	name := names[len(names)-1]
	content, err := os.ReadFile(name)
	s.must(err)
	s.makeUnreadable(name, int64(bytes.LastIndex(content, []byte(text))))
	began := time.Now()
	for range 2 {
		if err := s.open(); err == nil {
			t.Fatal(errors.Join(errors.New("the store opens"), s.Close()))
		}
	}
	if time.Since(began) < medium.Patience {
		t.Error("the start has not waited")
	}
	s.stop = func() {}
	return s.lost()
}

func TestFailedStartCostsNothingOnceTheErrorPassesOnADrive(t *testing.T) {
	t.Run("state", func(t *testing.T) {
		t.Parallel()
		if err := startWithoutSector(t, "table/*.sst", `"boot_id"`, false); err != nil {
			t.Error(err)
		}
	})
	t.Run("memtable", func(t *testing.T) {
		t.Parallel()
		if err := startWithoutSector(t, "table/*.mem", "memtable0100", true); err != nil {
			t.Error(err)
		}
	})
}

// unreadableEnd has the last writes before a kill, which nothing else records, fail for longer than a start waits.
func unreadableEnd(t *testing.T) error {
	v := killedOnDrive(t)
	v.must(os.RemoveAll(filepath.Join(v.dir, logEndName)))
	name, _ := v.find("log/*.log", "logged0059")
	content, err := os.ReadFile(name)
	v.must(err)
	last := int64(bytes.LastIndex(content, []byte("logged00")))
	for _, offset := range []int64{last, last + drive.SectorBytes} {
		v.makeUnreadable(name, offset)
	}
	if err := v.start(); err != nil {
		if v.stop = func() {}; !errors.Is(err, ErrLogCorrupt) {
			t.Fatal(err)
		}
	}
	return v.lost()
}

func TestUnreadableEndIsNotTornOnADrive(t *testing.T) {
	t.Parallel()
	if err := unreadableEnd(t); err != nil {
		t.Error(err)
	}
}

func TestUnreadableSectorBehindTheLogCostsNothingOnADrive(t *testing.T) {
	t.Parallel()
	v := newOnDrive(t)
	v.restart()
	v.write("logged", 5, 300)
	v.kill()
	v.move()
	name, offset := v.find("log/*.log", "logged0004")
	v.makeUnreadable(name, offset+2*drive.SectorBytes)
	v.must(v.start())
	v.mustBeSound(0)
}

// The records that follow the node's own rows in a file are of no use to a start.
func TestStartLeavesSectorsOfRecordsAloneOnADrive(t *testing.T) {
	v := stoppedOnDrive(t)
	name, _ := v.find("table/*.sst", "old01")
	for _, sector := range []int64{2, 3, 4} {
		v.makeUnreadable(name, sector*drive.SectorBytes)
	}
	v.must(v.start())
	v.must(v.lost())
}

func TestStartGoesOnOnceItsOwnSectorIsReadableOnADrive(t *testing.T) {
	t.Parallel()
	v := newOnDrive(t)
	for i := range 40 { // so that the node's own rows do not share their first sector with the index
		meta(t, v.Store, fmt.Sprint("test/", i, "/name"), strings.Repeat("v", 500))
	}
	v.write("later", 100, 300)
	v.stop()
	v.move()
	name, own := v.find("table/*.sst", "20/name")
	records := own + 7*drive.SectorBytes
	v.makeUnreadable(name, own)
	v.makeUnreadable(name, records)
	if err := v.open(); err == nil {
		t.Fatal(errors.Join(errors.New("the store opens"), v.Close()))
	}
	replaced := v.files("table/*.unreadable")
	if len(replaced) != 1 {
		t.Fatalf("the start has replaced %v", replaced)
	}
	v.Heal()
	v.makeUnreadable(replaced[0], records)
	v.must(v.start())
	v.must(v.lost())
}

func TestEndOfTheLogBecomesDurableOnADrive(t *testing.T) {
	v := stoppedOnDrive(t)
	v.must(v.start())
	name := filepath.Join(v.dir, logEndName)
	v.write("last", 1, 300)
	testwait.Until(t, "the store notes the end by itself", func() bool {
		noted, err := readLogEnd(v.dir, v.run, medium.Read)
		return err == nil && noted != position{}
	})
	v.write("last", 1, 300)
	v.Abort()
	v.must(v.noteLogEnd(&position{segment: 1}))
	note, err := os.ReadFile(name)
	v.must(err)
	if durable := v.Durable(name); !bytes.Equal(durable, note) {
		t.Errorf("after a power cut the note is %x, want %x", durable, note)
	}
}

func TestMutantsOfSectors(t *testing.T) {
	for name, story := range map[string]func(*testing.T) error{
		"medium.PastTheCache":  func(t *testing.T) error { return wrongRead(t, "table block") },
		"medium.Patience":      func(t *testing.T) error { return passingError(t, "blob") },
		"salvage.RereadLog":    func(t *testing.T) error { return wrongRead(t, "log") },
		"salvage.TornEnd":      unreadableEnd,
		"salvage.Unneeded":     func(t *testing.T) error { return leftAlone(t, "table block") },
		"salvage.UnneededBase": func(t *testing.T) error { return leftAlone(t, "base block") },
	} {
		t.Run(name, func(t *testing.T) {
			drive.Mount(t, t.TempDir()) // which skips the test where the story would be skipped
			mutant.Catch(t, "sound records are lost", func() error { return story(t) }, name)
		})
	}
}
