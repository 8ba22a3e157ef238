package continuous

import (
	"context"
	"slices"
	"strings"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/source"
	"kai/node/record"
)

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
		(record.TimedEra(f.Era) || source.WrittenAt(it.Value).Before(f.written.Add(lateWrite)))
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
	reader := *p
	if p.indexed {
		reader.ReadBase = p.readRegister
	}
	_, err = reader.merge(ctx, func(i int) bool { return i == home }, partial, 0,
		func(_ context.Context, _ int, items []backup.Item) error {
			for _, it := range items {
				var r record.Record
				if string(it.Key) == string(key) && record.Decode(key, it.Value, &r) == nil {
					flush = flushRegister{record.ParseCutoff(r.Value), source.WrittenAt(it.Value)}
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
	return p.inherits(home) || strings.HasPrefix(p.Base.Snapshot, FoldedPrefix)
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
			if record.PeekEra(enc) > eras[i] && record.Check(key, enc) == nil && p.before(source.WrittenAt(enc)) {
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
				records, bytes = records+f.Records, bytes+f.Raw+f.Records*source.HeldBytes
			}
		}
	}
	return records, bytes
}

// merge reads the point without applying its latest flush.
func (p *Point) merge(
	ctx context.Context, want func(int) bool, partial bool, keepEra uint32, sink backup.Sink,
) (backup.Restored, error) {
	log := &source.Log{Since: p.start(), Until: p.Time, Inherits: p.inherits, KeepEra: keepEra}
	for _, o := range p.objects {
		if o.header != nil { // the others are in Faults
			log.Objects = append(log.Objects, source.Object{LogObject: o.LogObject, Header: o.header})
		}
	}
	r := source.Reader{
		Bucket: p.bucket, Partitions: p.Base.Partitions, Base: p.ReadBase, Tail: p.tail, Log: log,
		MemoryBytes: p.MemoryBytes,
	}
	return r.Read(ctx, want, partial, sink)
}

// inherits reports whether a partition of the base has the records of an earlier generation.
func (p *Point) inherits(partition int) bool {
	return p.Base.Cluster != p.Cluster || partition < len(p.Base.Entries) && p.Base.Entries[partition].Unavailable != ""
}
