package fleet

import (
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/host/datadir"
	"kai/node/internal/storage/checkpoint"
	"kai/node/internal/storage/damage"
	"kai/node/internal/storage/store"
	"kai/node/internal/test/memstore"
)

var errDisk = errors.New("input/output error")

// disk is a machine's data directory.
type disk struct {
	mu       sync.Mutex
	random   dice
	log      *memstore.Disk
	table    *memstore.Table
	identity datadir.Identity
	founding membership.FoundingState
	starts   []byte
	hangs    int
	answers  chan struct{} // closed when the last hang ends
	failed   bool
	syncs    int
	alarms   map[int]func() // by the number of a sync
	// checkpoint holds the checkpointFiles.
	checkpoint     map[string]keptFile
	removedSummary keptFile
	// forgetful: a story has removed records from the table.
	forgetful atomic.Bool
}

func newDisk(random dice) *disk {
	d := &disk{random: random, alarms: map[int]func(){}}
	d.empty()
	return d
}

// empty makes the next start that of a new node.
func (d *disk) empty() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.log, d.table = memstore.NewDisk(memstore.DiskOptions{SyncLatency: d.sync}), memstore.NewTable()
	d.identity = datadir.Identity{Node: ring.NodeID(fmt.Sprintf("%016x", d.random.Uint64()))}
	d.founding, d.starts = membership.FoundingState{}, nil
	d.checkpoint, d.removedSummary = map[string]keptFile{}, keptFile{}
}

// open counts a start of p. If p has been killed, the disk already belongs to the next process.
func (d *disk) open(p *process) (datadir.Identity, *memstore.Disk, *memstore.Table, error) {
	d.mu.Lock()
	if !p.alive() {
		d.mu.Unlock()
		return datadir.Identity{}, nil, nil, errKilled
	}
	stored, random, log, table := d.identity, d.random.Uint64(), d.log, d.table
	if d.failed {
		d.log.SetFaults(memstore.DiskFaults{Write: errDisk, Sync: errDisk})
	}
	d.mu.Unlock()
	save := func(id datadir.Identity) error {
		d.mu.Lock()
		defer d.mu.Unlock()
		if !p.alive() || d.failed {
			return errDisk
		}
		d.identity = id
		return nil
	}
	files := datadir.Files{Founding: foundingFile{d, p}, Starts: startsFile{d, p}, Save: save}
	identity, _ := stored.Start(files, random) // the store does not open on a disk that has failed
	return identity, log, table, nil
}

// crash loses a random part of what was not synced. The process that had the disk open can no longer use it.
func (d *disk) crash() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.log, d.table = d.log.Crash(d.random.Rand), d.table.Crash(d.random.Rand)
	if _, newer := d.checkpoint[checkpoint.SummaryName]; !newer && d.removedSummary.scratchFile != nil {
		d.checkpoint[checkpoint.SummaryName] = d.removedSummary
	}
}

// sync waits for the end of a hang, and returns how long the sync takes after that.
func (d *disk) sync() time.Duration {
	d.mu.Lock()
	answers, latency := d.answers, d.random.between(300*time.Microsecond, 3*time.Millisecond)
	d.syncs++
	alarm := d.alarms[d.syncs]
	d.mu.Unlock()
	if alarm != nil {
		alarm()
	}
	if answers != nil {
		<-answers
	}
	return latency
}

// atSync calls alarm when the nth sync from now begins.
func (d *disk) atSync(n int, alarm func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.alarms[d.syncs+n] = alarm
}

// hang blocks all syncs until heal is called.
func (d *disk) hang() (heal func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.hangs++; d.hangs == 1 {
		d.answers = make(chan struct{})
	}
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.hangs--; d.hangs == 0 {
			close(d.answers)
			d.answers = nil
		}
	}
}

// fail refuses all writes from now on.
func (d *disk) fail() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.failed = true
	d.log.SetFaults(memstore.DiskFaults{Write: errDisk, Sync: errDisk})
}

// state returns the node that lives on the disk, and whether the disk works.
func (d *disk) state() (id ring.NodeID, sound bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.identity.Node, !d.failed && d.hangs == 0
}

// watchedStore fails the run if it reports damage that nobody has done. The repair would hide such a false alarm.
type watchedStore struct {
	*store.Store
	process *process
}

// scanEvent counts the scans that begin at the first key of a partition.
const scanEvent = "partitions scanned"

func (s watchedStore) countScan(after []byte) {
	if len(after) == 0 {
		s.process.machine.fleet.count(scanEvent)
	}
}

// Scan overrides the store's.
func (s watchedStore) Scan(p ring.Partition, after []byte, fn func(key, enc []byte) error) error {
	s.countScan(after)
	return s.Store.Scan(p, after, fn)
}

// ScanHeads overrides the store's.
func (s watchedStore) ScanHeads(p ring.Partition, after []byte, fn func(key, head []byte, omitted int) error) error {
	s.countScan(after)
	return s.Store.ScanHeads(p, after, fn)
}

// ScanWhere overrides the store's.
func (s watchedStore) ScanWhere(
	p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error,
) error {
	s.countScan(after)
	return s.Store.ScanWhere(p, after, want, fn)
}

// WatchDamage overrides the store's.
func (s watchedStore) WatchDamage(fn func(ring.Partition, damage.Kind)) {
	s.Store.WatchDamage(func(p ring.Partition, kind damage.Kind) {
		if m := s.process.machine; s.process.alive() && !m.disk.forgetful.Load() {
			m.fleet.fail(fmt.Errorf("%s takes partition %d for damaged on a sound disk", m, p))
		}
		fn(p, kind)
	})
}

// foundingFile is one process's membership.FoundingStore.
type foundingFile struct {
	disk    *disk
	process *process
}

func (f foundingFile) Load() (membership.FoundingState, error) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	return f.disk.founding, nil
}

func (f foundingFile) Save(s membership.FoundingState) error {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if !f.process.alive() || f.disk.failed {
		return errDisk
	}
	if s.Vote != nil {
		s.Vote = new(*s.Vote)
	}
	f.disk.founding = s
	return nil
}

// startsFile is one process's membership.StartsFile.
type startsFile foundingFile

func (f startsFile) Load() ([]byte, error) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if f.disk.starts == nil {
		return nil, fs.ErrNotExist
	}
	return f.disk.starts, nil
}

func (f startsFile) Save(content []byte) error {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if !f.process.alive() || f.disk.failed {
		return errDisk
	}
	f.disk.starts = content
	return nil
}
