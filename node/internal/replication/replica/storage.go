package replica

import (
	"context"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/storage/damage"
	"kai/node/record"
)

// Storage keeps encoded records. *store.Store implements it, and documents each method in full. Reads append to dst,
// and found=false means that the key was never written.
type Storage interface {
	// Peek answers from memory; known=false means that only Get can tell.
	Peek(dst []byte, p ring.Partition, hash uint64, key []byte) (enc []byte, found, known bool, err error)
	// PeekBallot is Peek for the ballot, and for what record.Holds says, alone.
	PeekBallot(p ring.Partition, hash uint64, key []byte) (b record.Ballot, holds uint32, known bool)
	// PeekHead is PeekBallot that may also know a record whose value is not in memory.
	PeekHead(p ring.Partition, hash uint64, key []byte) (b record.Ballot, holds uint32, known bool)
	// CopyHead is GetHead for most keys that PeekHead knows.
	CopyHead(dst []byte, p ring.Partition, hash uint64, key []byte) (head []byte, omitted int, found, known bool)
	// Get and its variants may read the disk. A failed checksum wraps record.ErrCorrupt.
	Get(dst []byte, p ring.Partition, hash uint64, key []byte) (enc []byte, found bool, err error)
	GetWithin(
		dst []byte, p ring.Partition, hash uint64, key []byte, limit int,
	) (enc []byte, found bool, skipped int, err error)
	GetHead(dst []byte, p ring.Partition, hash uint64, key []byte) (head []byte, omitted int, found bool, err error)
	GetInBulk(dst []byte, p ring.Partition, hash uint64, key []byte) (enc []byte, found bool, err error)
	Preload(p ring.Partition, hash uint64, key []byte, limit int) (skipped int)
	WarmIndex(hash uint64)
	WarmEntry(hash uint64)

	// Put stages a write and copies what it needs. done is called exactly once, perhaps before Put returns, with nil
	// when the write is durable. Until then Get and Peek answer without it.
	Put(p ring.Partition, hash uint64, key, enc []byte, done interface{ Committed(error) })
	// Touch is Put for the head of a record that keeps the key's value of omitted bytes. TakesTouch must allow it.
	Touch(p ring.Partition, hash uint64, key, head []byte, omitted int, done interface{ Committed(error) })
	TakesTouch(p ring.Partition, omitted int) bool
	// Purge removes a record, in the order of the Puts. Afterwards the key was never written.
	Purge(p ring.Partition, hash uint64, key []byte, done interface{ Committed(error) })

	// Scan calls fn with the partition's records whose keys are greater than after, in the order of keys. It sees all
	// that were committed before the call, and none that were committed after fn was first called. The slices are valid
	// until fn returns. It ends with fn's first error.
	Scan(p ring.Partition, after []byte, fn func(key, enc []byte) error) error
	// ScanHeads is Scan with each record cut short by omitted bytes of its value.
	ScanHeads(p ring.Partition, after []byte, fn func(key, head []byte, omitted int) error) error
	// ScanWhere is Scan for the records whose heads want accepts, or for all if want is nil.
	ScanWhere(p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error) error

	// These add and remove whole partitions without the log (../../storage/basefile/DESIGN.md).
	Receive(ctx context.Context, p ring.Partition, bytes int) *basefile.Writer
	Attach(p ring.Partition, files *basefile.Set) error
	AttachSummed(p ring.Partition, files *basefile.Set, sum uint64) error
	PrepareDrop(p ring.Partition) bool
	Drop(p ring.Partition, after []byte) (last []byte, changed bool, err error)

	// These report the partitions whose records the disk has lost, and take part in their repair.
	WatchDamage(func(ring.Partition, damage.Kind))
	HasLost(ring.Partition) bool
	ScanRemains(p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error) error
	DiscardDamage(ring.Partition) error
	AcceptContents(ring.Partition) error
}
