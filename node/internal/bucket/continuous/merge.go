package continuous

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"kai/backup"
	"kai/node/record"
	"kai/node/ring"
)

const (
	// memoryBytes bounds the log records that a reader holds. A larger log is read in several passes.
	memoryBytes = 128 << 20
	// heldBytes is what a record takes in memory besides its key and state.
	heldBytes = 80
)

func checkRecord(object string, key, enc []byte) error {
	if err := record.Check(key, enc); err != nil {
		return fmt.Errorf("%s: %w record: %w", object, backup.ErrDamaged, err)
	}
	return nil
}

// overlay holds the newest logged state of each key, by partition of the base.
type overlay map[int]map[string][]byte

// keyClass is one of count equal parts of each partition's keys.
type keyClass struct{ index, count uint64 }

func (c keyClass) has(key []byte) bool { return c.count == 1 || ring.Hash(key)%c.count == c.index }

// Read is backup.Restore for a point: it passes each key of the wanted partitions to sink once, in its state at the
// target. The partitions are those of the base. Values that a flush_all had removed by then are left out.
func (p *Point) Read(
	ctx context.Context, want func(partition int) bool, partial bool, sink backup.Sink,
) (done backup.Restored, err error) {
	flush, err := p.latestFlush(ctx, partial)
	if err != nil {
		return done, err
	}
	return p.merge(ctx, want, partial, flush.Era, func(ctx context.Context, partition int, items []backup.Item) error {
		return sink(ctx, partition, slices.DeleteFunc(items, flush.removes))
	})
}

// flushRegister is the register as of the target, and when it was written.
type flushRegister struct {
	record.Cutoff
	written time.Time
}

// lateWrite is how long after the register's write a counted era may still remove values.
const lateWrite = 30 * time.Second

// removes reports whether the flush has removed a record. A counted era carries no time, so the register's is used: a
// cluster that was recovered without the flush has continued to write in the era before it.
func (f flushRegister) removes(it backup.Item) bool {
	return record.Flushed(it.Key, it.Value, f.Era) &&
		(record.TimedEra(f.Era) || writtenAt(it.Value).Before(f.written.Add(lateWrite)))
}

// FlushRegister returns the flush register as of the target. It skips what is damaged.
func (p *Point) FlushRegister(ctx context.Context) (record.Cutoff, error) {
	flush, err := p.latestFlush(ctx, true)
	return flush.Cutoff, err
}

func (p *Point) latestFlush(ctx context.Context, partial bool) (flush flushRegister, err error) {
	if p.knownFlush != nil {
		return *p.knownFlush, nil
	}
	key := record.CutoffKey()
	home := p.partitionOf(key)
	_, err = p.merge(ctx, func(i int) bool { return i == home }, partial, 0,
		func(_ context.Context, _ int, items []backup.Item) error {
			for _, it := range items {
				var r record.Record
				if string(it.Key) == string(key) && record.Decode(key, it.Value, &r) == nil {
					flush = flushRegister{record.ParseCutoff(r.Value), writtenAt(it.Value)}
				}
			}
			return nil
		})
	// A delayed flush runs without the register. The register does not even have one that the cluster has inherited.
	era, mayInherit := p.knownEra, flush.written.IsZero() && p.mayLackRegister(home)
	if err == nil && (flush.Next != 0 || mayInherit) {
		var logged uint32
		logged, err = p.loggedEra(ctx, flush.Due)
		era = max(era, logged)
	}
	if era > flush.Era && record.TimedEra(era) { // a counted era does not say which values it removes
		flush.Cutoff = record.Cutoff{Era: era, Sequence: flush.Sequence}
	}
	if err == nil {
		p.knownFlush = &flush
	}
	return flush, err
}

// mayLackRegister reports whether the base may lack a register that the cluster has inherited. A snapshot that the
// nodes took has it, unless they could not load its partition. A fold has it only if its own base or the log did.
func (p *Point) mayLackRegister(home int) bool {
	return p.Base.Cluster != p.Cluster || strings.HasPrefix(p.Base.Snapshot, FoldedPrefix) ||
		home < len(p.Base.Entries) && p.Base.Entries[home].Unavailable != ""
}

// loggedEra returns the latest era of the states that were written from about since to the target. That shows that a
// delayed flush has run. Its due time alone would not: the log may lack the flush's cancellation.
func (p *Point) loggedEra(ctx context.Context, since time.Time) (uint32, error) {
	eras := make([]uint32, len(p.objects)+1)
	err := each(ctx, len(p.objects), nil, func(ctx context.Context, i int) error {
		o := p.objects[i]
		if o.Time.Before(since.Add(-p.Overlap)) {
			return nil
		}
		err := p.readAll(ctx, o, func(key, enc []byte) error {
			if record.PeekEra(enc) > eras[i] && record.Check(key, enc) == nil && p.before(writtenAt(enc)) {
				eras[i] = record.PeekEra(enc)
			}
			return nil
		})
		if backup.IsDamage(err) {
			return nil // reading the records reports it
		}
		return err
	})
	return slices.Max(eras), err
}

func (p *Point) partitionOf(key []byte) int {
	return int(ring.PartitionOf(ring.Hash(key), p.Base.Partitions))
}

// logSize returns the log's records, and the memory that they would take.
func (p *Point) logSize() (records, bytes int64) {
	for _, o := range p.objects {
		if o.header != nil {
			for _, f := range o.header.Frames {
				records, bytes = records+f.Records, bytes+f.Raw+f.Records*heldBytes
			}
		}
	}
	return records, bytes
}

// stride is the number of partitions of the base whose share of so many bytes fits into memory, but at least one.
func (p *Point) stride(bytes int64) int {
	return max(1, p.Base.Partitions/int(1+bytes/p.MemoryBytes))
}

// merge passes on the records of a foreign base as the cluster has loaded them.
func (p *Point) merge(
	ctx context.Context, want func(int) bool, partial bool, keepEra uint32, sink backup.Sink,
) (done backup.Restored, err error) {
	records, bytes := p.logSize()
	partitions := int64(p.Base.Partitions)
	stride, classes := p.stride(bytes), uint64(1+min(bytes/partitions/p.MemoryBytes, records/partitions))
	for first := 0; first < p.Base.Partitions; first += stride {
		for class := (keyClass{0, classes}); class.index < classes; class.index++ {
			changes := overlay{}
			for i := first; i < min(first+stride, p.Base.Partitions); i++ {
				if want(i) {
					changes[i] = map[string][]byte{}
				}
			}
			if len(changes) == 0 {
				break
			}
			if err := p.load(ctx, changes, class, partial, &done); err != nil {
				return done, err
			}
			if err := p.apply(ctx, changes, class, partial, keepEra, sink, &done); err != nil {
				return done, err
			}
		}
	}
	return done, nil
}

// addFaults adds those faults to done that an earlier pass has not found.
func addFaults(done *backup.Restored, faults ...backup.Fault) {
	for _, f := range faults {
		same := func(known backup.Fault) bool { return known.Object == f.Object && known.Partition == f.Partition }
		if !slices.ContainsFunc(done.Faults, same) {
			done.Faults = append(done.Faults, f)
		}
	}
}

// load fills the partitions that changes has with the keys of a class.
func (p *Point) load(ctx context.Context, changes overlay, class keyClass, partial bool, done *backup.Restored) error {
	var mu sync.Mutex
	return each(ctx, len(p.objects), nil, func(ctx context.Context, i int) error {
		o := p.objects[i]
		if o.header == nil {
			return nil
		}
		wanted := func(f backup.LogFrame) bool {
			from, to := o.header.Partitions, p.Base.Partitions
			for i := f.First * to / from; i <= ((f.Last+1)*to-1)/from; i++ {
				if changes[i] != nil {
					return true
				}
			}
			return false
		}
		fetched, err := backup.ReadLog(ctx, p.bucket, o.LogObject, o.header, wanted,
			func(read time.Time, key, enc []byte) error {
				keys := changes[p.partitionOf(key)]
				if keys == nil || !class.has(key) || read.Before(p.start()) {
					return nil
				}
				if err := checkRecord(o.Name, key, enc); err != nil || !p.before(o.Time) && !p.before(writtenAt(enc)) {
					return err
				}
				mu.Lock()
				defer mu.Unlock()
				if record.PeekBallot(keys[string(key)]).Less(record.PeekBallot(enc)) {
					keys[string(key)] = slices.Clone(enc)
				}
				return nil
			})
		mu.Lock()
		defer mu.Unlock()
		if done.Fetched += fetched; partial && backup.IsDamage(err) {
			addFaults(done, backup.Fault{Object: o.Name, Partition: -1, Err: err})
			return nil
		}
		return err
	})
}

// writtenAt is when a state's last mutation was proposed. A state that only rules out proposals has none.
func writtenAt(enc []byte) time.Time {
	if v := record.PeekVersion(enc); v != 0 {
		return v.Time()
	}
	return record.PeekBallot(enc).Stamp.Time()
}

// asLoaded moves a record of an earlier generation to the first epoch, and to era 0 unless it is in keepEra; see
// bootstrap's admit. In a fold, its old ballot could outrank what the cluster has written since.
func asLoaded(it backup.Item, keepEra uint32) {
	if record.Check(it.Key, it.Value) != nil {
		return // a new checksum would hide the damage
	}
	if !record.TimedEra(keepEra) || record.PeekEra(it.Value) != keepEra {
		record.ResetEra(it.Key, it.Value)
	}
	if b := record.PeekBallot(it.Value); b.Epoch != 1 {
		record.Reballot(it.Key, it.Value, record.Ballot{Epoch: 1, Stamp: b.Stamp})
	}
}

// apply passes the base's records of a class, and then the logged ones that replace them or are new.
func (p *Point) apply(
	ctx context.Context, changes overlay, class keyClass, partial bool, keepEra uint32, sink backup.Sink,
	done *backup.Restored,
) error {
	// The ballots of an earlier generation cannot be compared, but all of its states are older.
	foreign := p.Base.Cluster != p.Cluster
	counted := func(ctx context.Context, partition int, items []backup.Item) error {
		for _, it := range items {
			done.Records, done.Bytes = done.Records+1, done.Bytes+int64(len(it.Key)+len(it.Value))
		}
		return sink(ctx, partition, items)
	}
	read, err := p.readStart(ctx, func(i int) bool { return changes[i] != nil }, partial,
		func(ctx context.Context, partition int, items []backup.Item) error {
			return counted(ctx, partition, slices.DeleteFunc(items, func(it backup.Item) bool {
				if !class.has(it.Key) {
					return true
				}
				logged, ok := changes[partition][string(it.Key)]
				if foreign {
					asLoaded(it, keepEra)
					return ok || record.Internal(it.Key) // a generation inherits neither eras nor registers
				}
				if ok && !record.PeekBallot(it.Value).Less(record.PeekBallot(logged)) {
					delete(changes[partition], string(it.Key))
					return false
				}
				return ok
			}))
		})
	if done.Fetched += read.Fetched; class.index == 0 {
		done.Partitions += read.Partitions
	}
	addFaults(done, read.Faults...)
	for partition, keys := range changes {
		if err != nil || len(keys) == 0 {
			continue
		}
		items := make([]backup.Item, 0, len(keys))
		for key, enc := range keys {
			items = append(items, backup.Item{Key: []byte(key), Value: enc})
		}
		err = counted(ctx, partition, items)
	}
	return err
}
