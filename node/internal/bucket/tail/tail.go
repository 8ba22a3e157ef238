// Package tail reads the part of the log that a hibernation has recorded instead of a snapshot.
//
// Each record of a tail was read from enough replicas to be at least as new as every write that had been acknowledged
// by then, and every later write is in the tail too. A key's newest state in the tail therefore replaces the base's
// without any comparison, which ballots of different generations would not allow. See ../continuous/DESIGN.md.
package tail

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"kai/backup"
	"kai/node/record"
	"kai/node/ring"
)

const (
	// memoryBytes is the default of Tail.MemoryBytes.
	memoryBytes = 128 << 20
	// recordOverhead estimates what a map spends on a record besides its bytes.
	recordOverhead = 80
	// downloads bounds the requests in flight. Most objects are small.
	downloads = 64
)

// Tail is an opened backup.Tail. A nil Tail is empty. Its methods are safe for concurrent use.
type Tail struct {
	backup.Tail
	// MemoryBytes bounds the records that a read holds at once, unless one partition has more. It may be zero.
	MemoryBytes int64

	bucket *backup.Bucket
}

// Open returns the tail with that name, or nil for the name of a snapshot.
func Open(ctx context.Context, b *backup.Bucket, name string) (*Tail, error) {
	if !backup.IsTail(name) {
		return nil, nil
	}
	t, err := backup.OpenTail(ctx, b, name)
	if err != nil {
		return nil, err
	}
	return &Tail{Tail: *t, bucket: b}, nil
}

// Size returns the number of objects and of the records in them. A flush counts as a record.
func (t *Tail) Size() (objects int, records int64) {
	if t == nil {
		return 0, 0
	}
	for _, l := range t.Logs {
		objects, records = objects+len(l.Objects), records+int64(min(l.Era, 1))
		for _, o := range l.Objects {
			records += o.Records
		}
	}
	return objects, records
}

// Era returns the era in which a cluster has hibernated. It is 0 if the tail has no log of that cluster.
func (t *Tail) Era(cluster string) uint32 {
	if t == nil {
		return 0
	}
	for _, l := range t.Logs {
		if l.Cluster == cluster {
			return l.Era
		}
	}
	return 0
}

// Removes reports whether a flush_all has removed a valid record of the base. Call it before the record's era is reset.
func (t *Tail) Removes(key, enc []byte) bool {
	return t != nil && flushed(t.Cluster, t.Logs, key, enc)
}

// flushed reports whether the flushes of some generations have removed a record that cluster had.
func flushed(cluster string, logs []backup.TailLog, key, enc []byte) bool {
	return slices.ContainsFunc(logs, func(l backup.TailLog) bool {
		if l.Cluster == cluster {
			return record.Flushed(key, enc, l.Era)
		}
		// A later generation has loaded the record into era 0, unless it was written after a flush that was inherited.
		inherited := record.TimedEra(l.Era) && record.PeekEra(enc) == l.Era
		return l.Era != 0 && !inherited && record.Holds(key, enc) > 0 && record.Precedes(record.PeekVersion(enc), l.Era)
	})
}

// Source reads the wanted partitions of a snapshot, like backup.Restore.
type Source func(ctx context.Context, want func(partition int) bool, sink backup.Sink) error

// Read passes the newest state of each key of the wanted partitions to sink, one call at a time. partitions is their
// total number, which need not be that of the base. A flushed value is passed as a tombstone.
func (t *Tail) Read(ctx context.Context, partitions int, want func(int) bool, sink backup.Sink) error {
	return t.Over(ctx, func(context.Context, func(int) bool, backup.Sink) error { return nil }, partitions, want, sink)
}

// Over is Read preceded by the records of the base that the tail neither replaces nor removes. It calls base once for
// each range of partitions that fits into memory.
func (t *Tail) Over(ctx context.Context, base Source, partitions int, want func(int) bool, sink backup.Sink) error {
	if t == nil {
		return base(ctx, want, sink)
	}
	objects, bytes, err := t.readHeaders(ctx)
	if err != nil {
		return err
	}
	memory := cmp.Or(t.MemoryBytes, memoryBytes) / 2 // the other half is for downloads
	stride := max(1, partitions/int(1+bytes/memory))
	for first := 0; first < partitions; first += stride {
		s := &states{Tail: t, partitions: partitions, newest: map[int]map[string]state{}}
		for p := first; p < min(first+stride, partitions); p++ {
			if want(p) {
				s.newest[p] = map[string]state{}
			}
		}
		if len(s.newest) == 0 {
			continue
		}
		if err := s.load(ctx, objects, memory); err != nil {
			return err
		}
		if err := s.deliver(ctx, base, sink); err != nil {
			return err
		}
	}
	return nil
}

// object is an object of a tail.
type object struct {
	backup.LogObject
	log     int // index in Logs
	counted backup.Bitmap
	header  *backup.LogHeader
}

// readHeaders returns all objects, and the memory that their records would take.
func (t *Tail) readHeaders(ctx context.Context) (all []object, bytes int64, err error) {
	for i, l := range t.Logs {
		for _, o := range l.Objects {
			listed := backup.LogObject{Name: o.Name, Size: o.Size}
			all = append(all, object{LogObject: listed, log: i, counted: o.Partitions})
		}
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(downloads)
	for i := range all {
		group.Go(func() (err error) {
			if all[i].header, err = backup.ReadLogHeader(ctx, t.bucket, all[i].LogObject); err == nil {
				all[i].header.Watermarks, all[i].header.Parts = nil, nil // they are most of its size
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, 0, asDamage(err)
	}
	for _, o := range all {
		for _, f := range o.header.Frames {
			bytes += f.Raw + f.Records*recordOverhead
		}
	}
	return all, bytes, nil
}

// asDamage makes the error for a missing object ErrDamaged.
func asDamage(err error) error {
	if backup.IsDamage(err) {
		return fmt.Errorf("the log's tail is %w: %w", backup.ErrDamaged, err)
	}
	return err
}

type state struct {
	enc []byte
	log int
}

// states holds the newest state of each key of some partitions.
type states struct {
	*Tail
	partitions int
	mu         sync.Mutex
	newest     map[int]map[string]state
}

func (s *states) load(ctx context.Context, objects []object, memory int64) error {
	inFlight := semaphore.NewWeighted(memory)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(downloads)
	for _, o := range objects {
		group.Go(func() error {
			if err := inFlight.Acquire(ctx, min(o.Size, memory)); err != nil {
				return err
			}
			defer inFlight.Release(min(o.Size, memory))
			return s.add(ctx, o)
		})
	}
	return asDamage(group.Wait())
}

func (s *states) add(ctx context.Context, o object) error {
	from := o.header.Partitions
	wanted := func(f backup.LogFrame) bool {
		for p := f.First * s.partitions / from; p <= ((f.Last+1)*s.partitions-1)/from; p++ {
			if s.newest[p] != nil {
				return true
			}
		}
		return false
	}
	_, err := backup.ReadLog(ctx, s.bucket, o.LogObject, o.header, wanted, func(_ time.Time, key, enc []byte) error {
		hash := ring.Hash(key)
		keys := s.newest[int(ring.PartitionOf(hash, s.partitions))]
		if keys == nil || !o.counted.Has(int(ring.PartitionOf(hash, from))) {
			return nil
		}
		if err := record.Check(key, enc); err != nil {
			return fmt.Errorf("%s: %w record: %w", o.Name, backup.ErrDamaged, err)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if known, ok := keys[string(key)]; !ok || replaces(state{enc, o.log}, known) {
			keys[string(key)] = state{slices.Clone(enc), o.log}
		}
		return nil
	})
	return err
}

func replaces(next, known state) bool {
	if next.log != known.log {
		return next.log > known.log
	}
	return record.PeekBallot(known.enc).Less(record.PeekBallot(next.enc))
}

func (s *states) deliver(ctx context.Context, base Source, sink backup.Sink) error {
	held := func(p int) bool { return s.newest[p] != nil }
	err := base(ctx, held, func(ctx context.Context, p int, items []backup.Item) error {
		return sink(ctx, p, slices.DeleteFunc(items, func(it backup.Item) bool {
			_, replaced := s.newest[p][string(it.Key)]
			return replaced || record.Check(it.Key, it.Value) == nil && s.Removes(it.Key, it.Value)
		}))
	})
	for _, p := range slices.Sorted(maps.Keys(s.newest)) {
		if err != nil || len(s.newest[p]) == 0 {
			continue
		}
		items := make([]backup.Item, 0, len(s.newest[p]))
		for key, newest := range s.newest[p] {
			it := backup.Item{Key: []byte(key), Value: newest.enc}
			if flushed(s.Logs[newest.log].Cluster, s.Logs[newest.log:], it.Key, it.Value) {
				it.Value = tombstone(it.Key, it.Value)
			}
			items = append(items, it)
		}
		err = sink(ctx, p, items)
	}
	return err
}

// tombstone replaces a flushed value. The base may have that very value, and leaves with equal ballots count as equal,
// so the next generation's snapshots would inherit it if the ballot stayed.
func tombstone(key, enc []byte) []byte {
	b, v := record.PeekBallot(enc), record.PeekVersion(enc)
	b.Stamp = record.NewStamp(b.Stamp.Ticks()+1, b.Stamp.Slot())
	return record.Append(nil, key, &record.Record{Ballot: b, Version: v, CAS: v, Kind: record.Tombstone})
}
