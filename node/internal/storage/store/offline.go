package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/badgertable"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/storage/medium"
	"kai/node/record"
)

// Offline reads a data directory that no store has open. It changes nothing, and continues past damage: see "Offline
// reads" in DESIGN.md. It is for one goroutine.
type Offline struct {
	dir     string
	lock    *os.File // nil if the directory has no lock file
	table   *badgertable.Offline
	records *badgertable.Cursor
	log     offlineLog
	blobs   *blobs
	// baseFiles has the names of the base files on the disk, whether they are listed or not.
	baseFiles map[ring.Partition][]string
	without   []medium.Part // of base files, which count as unreadable

	tallies tallies
	// unbounded is damage that may have cost any write up to some place in the log. confirmed has the partitions whose
	// tallies were logged after that place, and so can show that they have lost nothing.
	unbounded error
	confirmed map[ring.Partition]bool
	// namedDoubt is why the named values may be wrong, and runDoubt why the last writes may be missing.
	namedDoubt, runDoubt error
	failure              error
}

// OpenOffline opens a data directory for reading. No store can open it until Close. The error is ErrInUse if one has.
// bootID is as in Options.
func OpenOffline(dir, bootID string) (*Offline, error) {
	o := newOffline(dir)
	err := o.lockShared()
	if err == nil {
		o.table, err = badgertable.OpenOffline(dir, spaceState)
	}
	if err == nil {
		err = o.read(bootID)
	}
	if err != nil {
		o.Close()
		return nil, err
	}
	return o, nil
}

func newOffline(dir string) *Offline {
	o := &Offline{dir: dir, confirmed: map[ring.Partition]bool{}, baseFiles: map[ring.Partition][]string{}}
	o.blobs = newBlobs(newBlobDisk(dir), nil, &Options{})
	o.blobs.handles.most = min(o.blobs.handles.most, 32) // the caller may open many directories
	return o
}

// read takes in the state, the log and the names of the base files, once the table is open.
func (o *Offline) read(bootID string) error {
	o.records = o.table.NewCursor()
	o.noteUnbounded(o.table.Damage())
	st, err := readState(offlineTable{o})
	if err != nil && !errors.Is(err, record.ErrCorrupt) {
		return err // a later format
	}
	o.noteUnbounded(err)
	if !st.Known {
		o.noteUnbounded(errors.New("the table has no record of a start"))
	}
	if o.tallies, err = readTallies(offlineTable{o}, st); err != nil {
		o.noteUnbounded(errors.New("the sums of the partitions are damaged or out of date"))
	}
	if err := o.readLog(st); err != nil {
		return err
	}
	if st.Known {
		o.tallies.settle(st)
	}
	o.checkNamed()
	o.checkRun(st, bootID)
	names, err := basefile.Path(filepath.Join(o.dir, baseDir)).List()
	o.noteFailure(err)
	for _, name := range names {
		if p, _, ok := basefile.ParseName(name); ok {
			o.baseFiles[p] = append(o.baseFiles[p], name)
		}
	}
	return o.Err()
}

func (o *Offline) lockShared() (err error) {
	o.lock, err = os.Open(filepath.Join(o.dir, "LOCK"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = unix.Flock(int(o.lock.Fd()), unix.LOCK_SH|unix.LOCK_NB)
	}
	if errors.Is(err, unix.EWOULDBLOCK) {
		return ErrInUse
	}
	return err
}

// offlineTable is the Table from which the store's own rows are read. It returns the newest that are readable.
type offlineTable struct{ o *Offline }

func (t offlineTable) Get(dst, key []byte) ([]byte, bool, error) {
	value, found, err := t.o.table.Get(dst, key)
	t.o.noteUnbounded(err)
	return value, found, nil
}

func (offlineTable) Scan(_, _ []byte, _ func(key, value []byte) error) error {
	return errors.ErrUnsupported
}
func (offlineTable) Apply([]Row) error                      { return errors.ErrUnsupported }
func (offlineTable) Verify(func(time.Duration) error) error { return errors.ErrUnsupported }
func (offlineTable) Close() error                           { return nil }

func (o *Offline) noteUnbounded(err error) {
	if err != nil {
		o.noteFailure(err)
		o.unbounded = cmp.Or(o.unbounded, err)
		clear(o.confirmed)
	}
}

func (o *Offline) noteFailure(err error) {
	if badgertable.IsEnvironment(err) {
		o.failure = err
	}
}

// Err returns an error if a file could not be read for another reason than damage. No result counts then.
func (o *Offline) Err() error { return cmp.Or(o.failure, o.table.Err()) }

// judge returns why p may differ from what was written to it, or nil. A scan has found sum, and skipped some damage.
func (o *Offline) judge(p ring.Partition, sum uint64, skipped error) error {
	t := o.tallies.get(p)
	switch {
	case t.is(exact) && t.sum != sum:
		return cmp.Or(skipped, o.unbounded, errors.New("the records differ from those that were written"))
	case t.is(exact) && (o.unbounded == nil || o.confirmed[p]):
		return nil // nothing needed the damaged bytes
	case t.is(damaged):
		return errors.New("the node had found damage, and had not repaired it")
	}
	return cmp.Or(skipped, o.unbounded)
}

// checkNamed compares the named values with their tally.
func (o *Offline) checkNamed() {
	var sum uint64
	for name, stored := range o.log.named {
		sum += termOfNamed([]byte(name), stored)
	}
	c := o.records
	for c.Seek([]byte{spaceMeta}, []byte{spaceMeta + 1}); c.Key() != nil; c.Next() {
		if name := c.Key()[1:]; o.log.named[string(name)] == nil {
			stored, err := c.AppendValue(nil)
			o.namedDoubt = cmp.Or(o.namedDoubt, err)
			sum += termOfNamed(name, stored)
		}
	}
	o.namedDoubt = cmp.Or(o.namedDoubt, o.judge(metaPartition, sum, c.Damage()))
}

// checkRun looks for the losses that a start would find after a crash: see Store.Amnesia and checkDissolves.
func (o *Offline) checkRun(st state, bootID string) {
	if st.Amnesia || !st.Clean && st.Interval && (st.BootID == "" || st.BootID != bootID) {
		o.runDoubt = errors.New("the node crashed with KAI_DURABILITY=interval, and may have lost its last writes")
	}
	logged, _ := o.Meta(dissolvesName) // checkNamed finds damage
	sameRun := len(logged) == 16 && binary.LittleEndian.Uint64(logged) == st.Run
	if sameRun && !st.Clean && binary.LittleEndian.Uint64(logged[8:]) > st.Dissolves {
		o.runDoubt = errors.New("the table lacks the records of a base file that was removed")
	}
}

// Meta returns the newest readable value of a name, or nil. If that may be wrong, every scan has a Doubt.
func (o *Offline) Meta(name string) ([]byte, error) {
	stored, found := o.log.named[name]
	if !found {
		stored, found, _ = o.table.Get(nil, append([]byte{spaceMeta}, name...)) // checkNamed has judged any damage
	}
	if !found {
		return nil, nil
	}
	return openMeta(name, stored)
}

// Partitions returns those of which the directory has or should have records, in ascending order.
func (o *Offline) Partitions() []ring.Partition {
	all := slices.Collect(maps.Keys(o.tallies.of))
	all = slices.AppendSeq(all, maps.Keys(o.baseFiles))
	for from := []byte{spaceRecord}; ; {
		o.records.Seek(from, []byte{spaceRecord + 1})
		key := o.records.Key()
		if len(key) < recordPrefixLen {
			break
		}
		p := ring.Partition(binary.BigEndian.Uint32(key[1:]))
		all = append(all, p)
		_, from = tableRange(p, nil)
	}
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(p ring.Partition) bool { return p == metaPartition })
}

// openBases opens the base files of p. If their list cannot be trusted, it takes all that the disk has.
func (o *Offline) openBases(p ring.Partition) (files *badgertable.Offline, damage error) {
	list, err := o.Meta(fmt.Sprint(basePrefix, p))
	listed, ok := basefile.ListedSizes(p, list)
	if err != nil || !ok {
		damage = errors.New("a list of base files is damaged")
	}
	sizes := map[string]int64{}
	if damage != nil || o.namedDoubt != nil {
		for _, name := range o.baseFiles[p] {
			sizes[filepath.Join(o.dir, baseDir, name)] = 0
		}
	}
	for name, size := range listed {
		sizes[filepath.Join(o.dir, baseDir, name)] = size
	}
	files = badgertable.OpenOfflineFiles(slices.Sorted(maps.Keys(sizes)), sizes, o.without)
	return files, cmp.Or(damage, files.Damage())
}

// Close releases the directory. Its files were only read, so their errors do not matter.
func (o *Offline) Close() {
	_ = o.blobs.Close()
	for _, s := range o.log.segments {
		_ = s.Close()
	}
	if o.table != nil {
		o.table.Close()
	}
	if o.lock != nil {
		_ = o.lock.Close()
	}
}
