package store

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/testwait"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// salvaged is a store on real files with the options of a node, and what was written to it.
type salvaged struct {
	*Store
	t      *testing.T
	dir    string
	stop   func()
	stamps map[string]uint64
	alone  bool
	// wide allows records that span several sectors.
	wide bool
}

func newSalvaged(t *testing.T) *salvaged {
	v := &salvaged{t: t, dir: t.TempDir(), stamps: map[string]uint64{}}
	v.must(v.start())
	return v
}

func (v *salvaged) must(err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
}

// forking is read-locked while a parallel test starts processes. Until its exec, a child holds the locks of all stores
// that were open at its fork.
var forking sync.RWMutex

func (v *salvaged) open() (err error) {
	forking.Lock()
	o := small(Options{Dir: v.dir, BlobBytes: 2000, VerifyEvery: -1})
	forking.Unlock()
	o.MemTableBytes, o.OverlayBytes, o.SegmentBytes = 128<<10, 128<<10, 64<<10
	if v.wide {
		o.MaxRecordBytes = 16 << 10
	}
	o.Alone = func() bool { return v.alone }
	if v.Store, err = openStore(o); err == nil {
		v.WatchDamage(func(ring.Partition, damage.Kind) {})
	}
	return err
}

func (v *salvaged) start() error {
	err := v.open()
	if err == nil {
		v.stop = begun(v.t, v.Store)
	}
	return err
}

func (v *salvaged) restart() {
	v.t.Helper()
	v.stop()
	v.must(v.start())
}

func (v *salvaged) write(prefix string, count, pad int) {
	for i := range count {
		v.writeKeys([]string{fmt.Sprintf("%s%04d", prefix, i)}, pad)
	}
}

func (v *salvaged) writeKeys(keys []string, pad int) {
	for _, name := range keys {
		key := []byte(name)
		p, hash := place(key)
		before := v.stamps[string(key)]
		insist(v.t, "write", func() error {
			done := replacing{make(waiter, 1), before}
			v.Put(p, hash, key, counted(key, before+1, pad), done)
			return <-done.waiter
		})
		v.stamps[string(key)]++
	}
}

func (v *salvaged) files(pattern string) []string {
	names, err := filepath.Glob(filepath.Join(v.dir, pattern))
	v.must(err)
	return names
}

// change applies a mask to the byte of a file that where selects.
func (v *salvaged) change(name string, mask byte, where func(content []byte) int) {
	v.t.Helper()
	content, err := os.ReadFile(name)
	v.must(err)
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	v.must(err)
	at := where(content)
	_, err = f.WriteAt([]byte{content[at] ^ mask}, int64(at))
	v.must(errors.Join(err, f.Close()))
}

func inTheMiddle(content []byte) int { return len(content) / 2 }

func atText(text string) func([]byte) int {
	return func(content []byte) int { return bytes.Index(content, []byte(text)) }
}

// missing counts the records that cannot be read as they were written. The error is for one that nothing announces.
func (v *salvaged) missing() (n int, unannounced error) {
	for key, stamp := range v.stamps {
		p, hash := place([]byte(key))
		enc, found, err := v.Get(nil, p, hash, []byte(key))
		if err == nil && found && uint64(record.PeekBallot(enc).Stamp) == stamp {
			continue
		}
		if !errors.Is(err, record.ErrCorrupt) && !v.HasLost(p) {
			unannounced = fmt.Errorf("%s is wrong without notice: %v", key, err)
		}
		n++
	}
	return n, unannounced
}

// acceptLoss does what kai recover does.
func (v *salvaged) acceptLoss() {
	v.t.Helper()
	for range 2 { // a block may be shared with an earlier partition
		for p := range ring.Partition(testPartitions) {
			if v.checkValues(p) != nil {
				insist(v.t, "discard", func() error { return v.DiscardDamage(p) })
				insist(v.t, "accept", func() error { return v.AcceptContents(p) })
			}
		}
	}
}

// mustBeSound waits until the daily check passes without any mark, and requires the same after a restart.
func (v *salvaged) mustBeSound(mayLack int) {
	v.t.Helper()
	sound := func() bool { return v.checkAll(unpaced) == nil && !slices.ContainsFunc(v.accounted(), v.HasLost) }
	testwait.Until(v.t, "no damage is left", func() bool { return sound() && len(v.losses()) == 0 })
	v.must(v.Failure())
	v.restart()
	if n, _ := v.missing(); n > mayLack || !sound() {
		v.t.Fatalf("%d records are missing, and %d may be; daily check: %v", n, mayLack, v.checkAll(unpaced))
	}
}

func TestCompactionSetsDamageAside(t *testing.T) {
	v := newSalvaged(t)
	v.write("old", 200, 300)
	v.restart()
	damaged := v.files("table/*.sst")[0]
	v.change(damaged, 1, inTheMiddle)
	for i := 0; slices.Contains(v.files("table/*.sst"), damaged); i++ {
		v.write(fmt.Sprint("new", i, "-"), 50, 1800)
	}
	_, err := v.missing()
	v.must(errors.Join(err, v.removeSetAside()))
	v.restart()
	if n, err := v.missing(); n == 0 || err != nil || len(v.files("table/*.damaged")) != 1 {
		t.Fatalf("%d records are missing: %v; set aside: %v", n, err, v.files("table/*.damaged"))
	}
	v.acceptLoss()
	v.mustBeSound(12)
	v.must(v.removeSetAside())
	if left := v.files("table/*.damaged"); len(left) > 0 {
		t.Errorf("%v are left", left)
	}
}

// stopBeforeTheMarks empties a block while the log commits nothing.
func stopBeforeTheMarks(t *testing.T) error {
	v := newSalvaged(t)
	v.write("old", 200, 300)
	v.stop()
	v.change(v.files("table/*.sst")[0], 1, inTheMiddle)
	v.must(v.open())
	v.must(errors.Join(v.badger.Verify(unpaced), v.Close()))
	v.must(v.start())
	_, err := v.missing()
	return err
}

// damageDuringRepair sets a block aside after the repair has compared the partition with its other replicas.
func damageDuringRepair(t *testing.T) error {
	v := newSalvaged(t)
	v.write("old", 200, 300)
	v.restart()
	for p := range ring.Partition(testPartitions) {
		v.must(v.DiscardDamage(p))
	}
	v.change(v.files("table/*.sst")[0], 1, inTheMiddle)
	v.must(v.badger.Verify(unpaced))
	for p := range ring.Partition(testPartitions) {
		_ = v.AcceptContents(p)
	}
	_, err := v.missing()
	return err
}

// kill leaves the files as a killed process does.
func (v *salvaged) kill() {
	for range 2 { // the second batch proves the first one durable
		insist(v.t, "sync", func() error { return v.syncTally(metaPartition) })
	}
	v.Abort()
	v.applyMu.Lock()
	testwait.Until(v.t, "full memtables are flushed", func() bool { return len(v.files("table/*.mem")) == 1 })
	testwait.Until(v.t, "the files are copied", func() bool { // the store may still be renaming a segment
		to, before := v.t.TempDir(), v.files("log/*")
		if os.CopyFS(to, os.DirFS(v.dir)) != nil || !slices.Equal(before, v.files("log/*")) {
			return false
		}
		v.dir = to
		return true
	})
	v.applyMu.Unlock()
	v.stop()
}

func damagedLogRecord(t *testing.T) error {
	v := newSalvaged(t)
	v.write("key", 60, 300)
	v.kill()
	v.change(v.files("log/*.log")[0], 0xff, atText("key0007"))
	v.must(v.start())
	v.restart()
	n, err := v.missing()
	if n != 1 {
		t.Fatalf("%d records are missing", n)
	}
	return err
}

var announcedLosses = map[string]func(*testing.T) error{
	"salvage.Note": stopBeforeTheMarks, "salvage.DuringRepair": damageDuringRepair, "salvage.Log": damagedLogRecord,
}

func TestLossesAreAnnounced(t *testing.T) {
	for name, story := range announcedLosses {
		if err := story(t); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestMutantsOfSalvage(t *testing.T) {
	for name, story := range announcedLosses {
		t.Run(name, func(t *testing.T) {
			mutant.Catch(t, "without notice", func() error { return story(t) }, name)
		})
	}
	t.Run("salvage.Mark", func(t *testing.T) {
		mutant.Catch(t, "without notice", func() error { return damageDuringRepair(t) }, "salvage.Mark")
	})
}

// The small records of the first file are overwritten. Each damage is a whole byte, which cannot be corrected.
func TestUnneededBytesCostNothing(t *testing.T) {
	start := func([]byte) int { return 5 }
	for name, c := range map[string]struct {
		files string
		where func([]byte) int
	}{
		"old records":      {"table/*.sst", inTheMiddle},
		"first block":      {"table/*.sst", start},
		"old state":        {"table/*.sst", atText(`"boot_id"`)},
		"index":            {"table/*.sst", func(b []byte) int { return len(b) - 100 }},
		"footer":           {"table/*.sst", func(b []byte) int { return len(b) - 2 }},
		"blob header":      {"blobs/*.blob", start},
		"applied log":      {"log/*.log", atText("old0")},
		"segment header":   {"log/*.log", start},
		"value log":        {"table/*.vlog", start},
		"key registry":     {"table/KEYREGISTRY", atText("Badger")},
		"discard counters": {"table/DISCARD", start},
	} {
		for _, running := range []bool{false, true} {
			if running && c.files != "table/*.sst" {
				continue
			}
			t.Run(fmt.Sprint(name, " running=", running), func(t *testing.T) {
				v := newSalvaged(t)
				v.write("old", 100, 300)
				for i := 0; len(v.stamps) < 103; i++ {
					if p, _ := place(fmt.Append(nil, i, "0000")); p == 4 { // which is in no damaged block
						v.write(fmt.Sprint(i), 1, 3000)
					}
				}
				v.restart()
				v.write("old", 100, 300)
				v.stop()
				if running {
					v.must(v.start())
				}
				damaged := v.files(c.files)[0]
				v.change(damaged, 0xff, c.where)
				if !running {
					v.must(v.start())
				}
				v.must(v.verify(unpaced))
				if c.files == "blobs/*.blob" {
					v.awaitRemoval(damaged)
				}
				v.mustBeSound(0)
			})
		}
	}
}

func TestDamagedGarbageLeavesItsBlobFile(t *testing.T) {
	v := newSalvaged(t)
	v.write("large", 10, 3000)
	v.restart()
	v.write("large", 1, 300) // too little garbage for an ordinary collection
	v.restart()
	damaged := v.files("blobs/*.blob")[0]
	id, _ := parseBlobName(filepath.Base(damaged))
	v.must(v.verify(unpaced))
	if v.blobs.file(id).tainted {
		t.Fatal("sound garbage counts as damage")
	}
	v.change(damaged, 1, func(b []byte) int { return atText("large0000")(b) + 1000 })
	v.must(v.verify(unpaced))
	v.awaitRemoval(damaged)
	v.mustBeSound(0)
}

func (v *salvaged) awaitRemoval(blob string) {
	v.t.Helper()
	testwait.Until(v.t, "the damaged file is removed", func() bool {
		v.flush()
		signal(v.collectWake)
		id, _ := parseBlobName(filepath.Base(blob))
		return v.blobs.file(id) == nil
	})
}

func TestDamagedBlobFileGoesAfterItsRepair(t *testing.T) {
	for name, c := range map[string]struct {
		harm func(name string) error
		cost int
	}{
		"cut":     {func(name string) error { return os.Truncate(name, 25_000) }, 2},
		"removed": {os.Remove, 10},
	} {
		t.Run(name, func(t *testing.T) {
			v := newSalvaged(t)
			v.write("large", 10, 3000)
			v.stop()
			damaged := v.files("blobs/*.blob")[0]
			v.must(errors.Join(c.harm(damaged), v.start()))
			_, err := v.missing()
			v.must(errors.Join(err, v.checkAll(unpaced)))
			v.acceptLoss()
			v.awaitRemoval(damaged)
			v.mustBeSound(c.cost)
		})
	}
}

// damagedLastTransaction has a start fail, because the log is gone that the transaction had made unnecessary.
func damagedLastTransaction(t *testing.T) error {
	v := newSalvaged(t)
	v.write("key", 250, 300)
	v.flush()
	v.kill()
	v.change(v.files("table/*.mem")[0], 0xff, func(b []byte) int { return bytes.LastIndex(b, []byte("key0")) })
	v.must(os.RemoveAll(filepath.Join(v.dir, "log")))
	exportable := func() (n int) {
		o, err := OpenOffline(v.dir, "")
		v.must(err)
		defer o.Close()
		for p := range ring.Partition(testPartitions) {
			for scan := o.Scan(p); scan.Key() != nil; scan.Next() {
				n++
			}
		}
		return n
	}
	before := exportable()
	for range 2 {
		if v.open() == nil {
			t.Fatal(errors.Join(errors.New("the store opens"), v.Close()))
		}
	}
	if after := exportable(); before == 0 || after != before {
		return fmt.Errorf("an export has %d records before the failed starts, and %d after them", before, after)
	}
	return nil
}

func TestFailedStartKeepsTheLastTransaction(t *testing.T) {
	if err := damagedLastTransaction(t); err != nil {
		t.Error(err)
	}
}

func TestMutantOfACutMemTable(t *testing.T) {
	mutant.Catch(t, "before the failed starts", func() error { return damagedLastTransaction(t) }, "salvage.KeepCut")
}

// failureAfterTheReplay has starts replay the rows of a cut memtable log, and then fail to open a base file.
func failureAfterTheReplay(t *testing.T) error {
	v := newSalvaged(t)
	v.write("large", 4, 3000)
	v.flush()
	v.attach()
	v.write("key", 20, 30)
	const cut = 3   // transactions
	for range cut { // the last values are only in the store's log
		v.flush()
		v.write("key", 20, 30)
	}
	v.write("large", 4, 3000)
	v.kill()
	for range cut { // the intact position of a cut transaction would hide that of the replay
		v.change(v.files("table/*.mem")[0], 0xff, func(b []byte) int { return bytes.LastIndex(b, []byte(appliedKey)) })
	}
	base := v.files("base/*.base")[0]
	v.must(errors.Join(os.Remove(base), os.Symlink(base, base)))
	var stored [2]int
	for i := range stored {
		if v.open() == nil {
			t.Fatal(errors.Join(errors.New("the store opens"), v.Close()))
		}
		for _, name := range slices.Concat(v.files("blobs/*"), v.files("table/*.sst")) {
			info, err := os.Stat(name)
			v.must(err)
			stored[i] += int(info.Size())
		}
	}
	// A start without rows still leaves a small table file. The small values alone have 20*30 bytes.
	if stored[0] == 0 || stored[1]-stored[0] >= 20*30 {
		return fmt.Errorf("the failed starts leave %d bytes in blob files and table files", stored)
	}
	v.must(os.Remove(base))
	exported, _ := readOffline(t, v.dir)
	for i := range 20 {
		key := fmt.Sprintf("key%04d", i)
		if p, _ := place([]byte(key)); exported[p][key] != string(counted([]byte(key), v.stamps[key], 30)) {
			return fmt.Errorf("an export lacks the last value of %s", key)
		}
	}
	return nil
}

func TestFailedStartLeavesTheNewestValuesExportable(t *testing.T) {
	if err := failureAfterTheReplay(t); err != nil {
		t.Error(err)
	}
}

func TestMutantOfAnEarlyPosition(t *testing.T) {
	mutant.Catch(t, "lacks the last value", func() error { return failureAfterTheReplay(t) }, "salvage.KeepPosition")
}

func TestMutantOfARepeatedReplay(t *testing.T) {
	mutant.Catch(t, "bytes in blob files", func() error { return failureAfterTheReplay(t) }, "salvage.ReplayOnce")
}

func TestLostStateNamesTheExport(t *testing.T) {
	v := newSalvaged(t)
	v.restart()
	v.write("key", 100, 300)
	v.stop()
	v.change(v.files("table/*.sst")[1], 0xff, atText(`"boot_id"`))
	for range 2 {
		if err := v.open(); !errors.Is(err, ErrTableDamaged) || !strings.Contains(err.Error(), "kai export --from") {
			t.Fatal(err)
		}
	}
}

// attach gives partition 3 a base file.
func (v *salvaged) attach() {
	w, sum := v.Receive(v.t.Context(), 3, 1<<20), uint64(0)
	for i := range 2000 {
		key := fmt.Appendf(nil, "moved%04d", i)
		if p, hash := place(key); p == 3 {
			enc := counted(key, 1, 300)
			v.must(w.Add(key, enc))
			v.stamps[string(key)] = 1
			sum += message.Term(hash, record.PeekBallot(enc))
		}
	}
	files, err := w.Finish()
	v.must(err)
	defer files.Release()
	v.must(v.AttachSummed(3, files, sum))
}

func TestBaseFileWithoutItsIndex(t *testing.T) {
	v := newSalvaged(t)
	v.attach()
	v.stop()
	v.change(v.files("base/*.base")[0], 0xff, func(b []byte) int { return len(b) - 100 })
	v.must(v.start())
	v.mustBeSound(0)
}

// No flipped bit in the files of a killed process keeps the store from starting, or costs more than one block.
func TestFlippedBits(t *testing.T) {
	original := newSalvaged(t)
	original.attach()
	original.write("large", 10, 3000)
	original.restart()
	original.write("key", 700, 300)
	original.kill()
	names := original.files("*/*")
	for seed := range 3 * len(names) {
		name, _ := filepath.Rel(original.dir, names[seed%len(names)])
		t.Run(name, func(t *testing.T) {
			v := &salvaged{t: t, dir: copyDir(t, original.dir), stamps: original.stamps}
			rng := rand.New(rand.NewPCG(uint64(seed), 1))
			v.change(filepath.Join(v.dir, name), 1<<rng.IntN(8), func(b []byte) int {
				if name == "table/MANIFEST" {
					return 8 + rng.IntN(len(b)-8) // after the number of its format
				}
				return rng.IntN(max(1, len(bytes.TrimRight(b, "\x00"))))
			})
			v.must(v.start())
			_, err := v.missing()
			v.must(err)
			v.acceptLoss()
			v.mustBeSound(12)
		})
	}
}
