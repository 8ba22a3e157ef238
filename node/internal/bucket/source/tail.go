package source

import (
	"context"
	"slices"

	"kai/backup"
	"kai/node/record"
)

// Tail is an opened backup.Tail. A nil Tail is empty. Its methods are safe for concurrent use.
//
// Each record of a tail was read from enough replicas to be at least as new as every write that had been acknowledged
// by then, and every later write is in the tail too. A key's newest state in the tail therefore replaces the base's
// without any comparison, which ballots of different generations would not allow.
type Tail struct {
	backup.Tail
	// MemoryBytes is Reader.MemoryBytes for Read.
	MemoryBytes int64

	bucket *backup.Bucket
}

// DamagedTail is the error for an object of a tail that is missing or damaged.
type DamagedTail struct{ Err error }

func (e *DamagedTail) Error() string { return "the log's tail is damaged: " + e.Err.Error() }

// Unwrap makes the error backup.ErrDamaged, also if the object is missing.
func (e *DamagedTail) Unwrap() []error { return []error{backup.ErrDamaged, e.Err} }

// OpenTail returns the tail with that name, or nil for the name of a snapshot.
func OpenTail(ctx context.Context, b *backup.Bucket, name string) (*Tail, error) {
	if !backup.IsTail(name) {
		return nil, nil
	}
	t, err := backup.OpenTail(ctx, b, name)
	if err != nil {
		return nil, err
	}
	return &Tail{Tail: *t, bucket: b}, nil
}

func (t *Tail) logs() []backup.TailLog {
	if t == nil {
		return nil
	}
	return t.Logs
}

// Size returns the number of objects and of the records in them. A flush counts as a record.
func (t *Tail) Size() (objects int, records int64) {
	for _, l := range t.logs() {
		objects, records = objects+len(l.Objects), records+int64(min(l.Era, 1))
		for _, o := range l.Objects {
			records += o.Records
		}
	}
	return objects, records
}

// Era returns the era in which a cluster has hibernated. It is 0 if the tail has no log of that cluster.
func (t *Tail) Era(cluster string) uint32 {
	for _, l := range t.logs() {
		if l.Cluster == cluster {
			return l.Era
		}
	}
	return 0
}

// Read is Reader.Read for the tail alone. The number of partitions need not be that of the base.
func (t *Tail) Read(ctx context.Context, partitions int, want func(int) bool, sink backup.Sink) error {
	if t == nil {
		return nil
	}
	r := Reader{Bucket: t.bucket, Partitions: partitions, Tail: t, MemoryBytes: t.MemoryBytes}
	_, err := r.Read(ctx, want, false, sink)
	return err
}

// Removes reports whether a flush_all has removed a valid record of the base. Call it before record.Carry.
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

// tombstone replaces a flushed value. The base may have that very value, and leaves with equal ballots count as equal,
// so the next generation's snapshots would inherit it if the ballot stayed.
func tombstone(key, enc []byte) []byte {
	b, v := record.PeekBallot(enc), record.PeekVersion(enc)
	b.Stamp = record.NewStamp(b.Stamp.Ticks()+1, b.Stamp.Slot())
	return record.Append(nil, key, &record.Record{Ballot: b, Version: v, CAS: v, Kind: record.Tombstone})
}
