// Package source merges what backup.PlanSources names: a snapshot, the tail that may follow it, and a generation's own
// log. Resumes and rebuilds read logged records through its Reader too, but merge the snapshot by rules of their own.
// See DESIGN.md.
package source

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

const (
	// MemoryBytes is the default of Reader.MemoryBytes.
	MemoryBytes = 128 << 20
	// HeldBytes is what a record takes in memory besides its key and state.
	HeldBytes = 80
	// expiryMargin is how far a snapshot's cut may be ahead of a node's clock: replica.MaxLead.
	expiryMargin = 10 * time.Second
)

// ReadFunc reads the wanted partitions of a snapshot, like backup.Restore.
type ReadFunc func(ctx context.Context, want func(int) bool, partial bool, sink backup.Sink) (backup.Restored, error)

// Snapshot returns the ReadFunc that is backup.Restore of m.
func Snapshot(b *backup.Bucket, m *backup.Manifest) ReadFunc {
	return func(ctx context.Context, want func(int) bool, partial bool, sink backup.Sink) (backup.Restored, error) {
		return backup.Restore(ctx, b, m, want, partial, sink)
	}
}

// Reader merges up to three sources, each of which may be nil. A later source replaces an earlier one's state of a key.
// Ballots decide only between states of one generation.
type Reader struct {
	Bucket *backup.Bucket
	// Partitions is the number of partitions of Base. The logs may have another.
	Partitions int
	Base       ReadFunc
	Tail       *Tail
	Log        *Log
	// MemoryBytes bounds the logged records that are held at once. Downloads take another quarter of it.
	MemoryBytes int64
}

// Log is a part of a generation's own log. The Reader does not check that it is complete.
type Log struct {
	Objects []Object
	// States that were read before Since do not count, nor those that were both written and uploaded after Until.
	// Either may be zero.
	Since, Until time.Time
	// Inherits reports whether the generation has loaded a partition of Base and Tail from an earlier one, rather than
	// written it. The Reader then passes those records through record.Carry with KeepEra. Nil means false.
	Inherits func(partition int) bool
	KeepEra  uint32
}

// Object is an object of a log. The Reader reads its header if that is nil.
type Object struct {
	backup.LogObject
	Header *backup.LogHeader
}

// Open returns the reader of a snapshot, or of a tail and its base, and the snapshot's manifest.
func Open(ctx context.Context, b *backup.Bucket, name string) (Reader, *backup.Manifest, error) {
	m, err := backup.Open(ctx, b, backup.BaseOf(name))
	if err != nil {
		return Reader{}, nil, err
	}
	t, err := OpenTail(ctx, b, name)
	return Reader{Bucket: b, Partitions: m.Partitions, Base: Snapshot(b, m), Tail: t}, m, err
}

// ExpiredAtLoad returns the time, in Unix seconds, up to which a generation drops the expired values of the snapshot
// that it loads. It does not depend on the node or its clock.
func ExpiredAtLoad(m *backup.Manifest) uint32 {
	return uint32(max(0, m.Cut.Add(-expiryMargin).Unix()))
}

// Read passes the newest state of each key of the wanted partitions to sink, one call at a time. A value that a flush
// in Tail has removed is left out if it is the base's, and otherwise passed as a tombstone.
//
// With partial, damage to Base and Log is listed in the result. Damage to Tail is always a *DamagedTail.
func (r Reader) Read(
	ctx context.Context, want func(partition int) bool, partial bool, sink backup.Sink,
) (backup.Restored, error) {
	r.MemoryBytes = cmp.Or(r.MemoryBytes, MemoryBytes)
	m := &merge{Reader: r, partial: partial, sink: sink}
	if err := m.readHeaders(ctx); err != nil {
		return m.done, err
	}
	for _, p := range m.passes(want) {
		if err := m.load(ctx, p); err != nil {
			return m.done, err
		}
		if err := m.deliverBase(ctx, p); err != nil {
			return m.done, err
		}
		if err := m.deliverLogged(ctx, p); err != nil {
			return m.done, err
		}
		clear(p.newest)
	}
	return m.done, nil
}

// deliverBase passes on the base's records that no log has replaced or flushed.
func (m *merge) deliverBase(ctx context.Context, p pass) error {
	if m.Base == nil {
		return nil
	}
	held := func(partition int) bool { return p.newest[partition] != nil }
	read, err := m.Base(ctx, held, m.partial, func(ctx context.Context, partition int, items []backup.Item) error {
		inherits := m.inherits(partition)
		return m.deliver(ctx, partition, slices.DeleteFunc(items, func(it backup.Item) bool {
			logged, replaced := p.newest[partition][string(it.Key)]
			if replaced && m.Tail == nil && !inherits && !older(it.Value, logged.enc) {
				delete(p.newest[partition], string(it.Key)) // a snapshot may hold writes from after its cut
				return false
			}
			flushed := m.Tail != nil && record.Check(it.Key, it.Value) == nil && m.Tail.Removes(it.Key, it.Value)
			return replaced || flushed || !p.has(it.Key) || inherits && !m.carry(it)
		}))
	})
	m.done.Fetched += read.Fetched
	if p.class == 0 {
		m.done.Partitions += read.Partitions
	}
	m.addFaults(read.Faults...)
	return err
}

func (m *merge) deliverLogged(ctx context.Context, p pass) error {
	logs := m.Tail.logs()
	for _, partition := range slices.Sorted(maps.Keys(p.newest)) {
		items := make([]backup.Item, 0, len(p.newest[partition]))
		for key, s := range p.newest[partition] {
			it, inTail := backup.Item{Key: []byte(key), Value: s.enc}, s.log < len(logs)
			if inTail && flushed(logs[s.log].Cluster, logs[s.log:], it.Key, it.Value) {
				it.Value = tombstone(it.Key, it.Value)
			}
			if !inTail || !m.inherits(partition) || m.carry(it) {
				items = append(items, it)
			}
		}
		if err := m.deliver(ctx, partition, items); err != nil {
			return err
		}
	}
	return nil
}

func (m *merge) deliver(ctx context.Context, partition int, items []backup.Item) error {
	if len(items) == 0 {
		return nil
	}
	for _, it := range items {
		m.done.Records++
		m.done.Bytes += int64(len(it.Key) + len(it.Value))
	}
	return m.sink(ctx, partition, items)
}

func (m *merge) inherits(partition int) bool {
	return m.Log != nil && m.Log.Inherits != nil && m.Log.Inherits(partition)
}

// carry changes a record as the log's generation did when it loaded it, and reports whether it has loaded it at all.
func (m *merge) carry(it backup.Item) bool {
	record.Carry(it.Key, it.Value, m.Log.KeepEra)
	return !record.Internal(it.Key)
}

func older(enc, than []byte) bool { return record.PeekBallot(enc).Less(record.PeekBallot(than)) }

func partitionOf(hash uint64, partitions int) int { return int(ring.PartitionOf(hash, partitions)) }

// WrittenAt returns when a state's last mutation was proposed. A state that only rules out proposals has none.
func WrittenAt(enc []byte) time.Time {
	if v := record.PeekVersion(enc); v != 0 {
		return v.Time()
	}
	return record.PeekBallot(enc).Stamp.Time()
}
