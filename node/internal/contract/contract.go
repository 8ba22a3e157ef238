// Package contract declares all that each core package needs from another one, so that the compiler checks it.
//
// The core packages have released narrower interfaces, which cannot gain a method. The adapt.go of each package
// completes an implementation of those. A member has only complete ones: it holds its store, its replica and its links
// as the types below.
package contract

import (
	"context"
	"time"

	"kai/node/internal/contract/confirmed"
	"kai/node/internal/contract/damage"
	"kai/node/internal/storage/basefile"
	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

// Storage is what a replica needs from its store. *store.Store implements it, and documents each method.
type Storage interface {
	Records
	Scans
	Bases
	Damage
}

// Records reads and writes single keys.
type Records interface {
	Peek(dst []byte, p ring.Partition, hash uint64, key []byte) (enc []byte, found, known bool, err error)
	PeekBallot(p ring.Partition, hash uint64, key []byte) (b record.Ballot, holds uint32, known bool)
	Get(dst []byte, p ring.Partition, hash uint64, key []byte) (enc []byte, found bool, err error)
	GetWithin(
		dst []byte, p ring.Partition, hash uint64, key []byte, limit int,
	) (enc []byte, found bool, skipped int, err error)
	GetHead(dst []byte, p ring.Partition, hash uint64, key []byte) (head []byte, omitted int, found bool, err error)
	GetInBulk(dst []byte, p ring.Partition, hash uint64, key []byte) (enc []byte, found bool, err error)
	Preload(p ring.Partition, hash uint64, key []byte, limit int) (skipped int)
	WarmIndex(hash uint64)
	WarmEntry(hash uint64)
	Put(p ring.Partition, hash uint64, key, enc []byte, done interface{ Committed(error) })
	Touch(p ring.Partition, hash uint64, key, enc []byte, done interface{ Committed(error) })
	Purge(p ring.Partition, hash uint64, key []byte, done interface{ Committed(error) })
}

// Scans lists the records of a partition.
type Scans interface {
	Scan(p ring.Partition, after []byte, fn func(key, enc []byte) error) error
	ScanHeads(p ring.Partition, after []byte, fn func(key, head []byte, omitted int) error) error
	ScanWhere(p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error) error
}

// Bases adds and removes whole partitions without the log (../storage/basefile/DESIGN.md).
type Bases interface {
	Receive(ctx context.Context, p ring.Partition, bytes int) *basefile.Writer
	Attach(p ring.Partition, files *basefile.Set) error
	AttachSummed(p ring.Partition, files *basefile.Set, sum uint64) error
	PrepareDrop(p ring.Partition) bool
	Drop(p ring.Partition, after []byte) (last []byte, changed bool, err error)
}

// Damage reports the partitions whose records the disk has lost, and takes part in their repair.
type Damage interface {
	WatchDamage(func(ring.Partition, damage.Kind))
	HasLost(ring.Partition) bool
	ScanRemains(p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error) error
	DiscardDamage(ring.Partition) error
	AcceptContents(ring.Partition) error
}

// Sender takes messages for one node.
type Sender interface {
	Send(call *message.Call)
	Flush()
	Healthy() bool
}

// Link is what a coordinator needs from the link to another node. *peer.Client implements it.
type Link interface {
	Sender
	Backlog() time.Duration
	Hedged()
}

// Voter is what a coordinator needs from the replica of its own node. *replica.Replica implements it.
type Voter interface {
	Sender
	ReadNow(
		dst []byte, p ring.Partition, epoch uint32, hash uint64, key []byte,
	) (s message.Status, b record.Ballot, enc []byte, known bool)
	WarmIndex(hash uint64)
	WarmEntry(hash uint64)
	SumWith(p ring.Partition, hash uint64, key []byte, b record.Ballot) (sum uint64, ok bool)
	ConfirmLeaves(p ring.Partition, c *confirmed.Contact, agreed func(leaf int, sum uint64) bool)
	Unloaded(ring.Partition) bool
}

// Receiver is what partition moves need from the local replica. *replica.Replica implements it.
type Receiver interface {
	Learn(call *message.Call)
	Pulled(p ring.Partition, epoch uint32) bool
	MarkPulled(p ring.Partition, epoch uint32, fence record.Ballot, done func(error))
	basefile.Receiver
}

// Repairable is what repair needs from the local replica. *replica.Replica implements it.
type Repairable interface {
	Learn(call *message.Call)
	Mortals(p ring.Partition) uint32
	MortalBytes(p ring.Partition) int64
	Born() (keys, bytes int64)
	Dead(p ring.Partition, after []byte, age time.Duration, limit int) (message.Dead, error)
	PurgeFence(p ring.Partition) record.Ballot
	Page(
		p ring.Partition, epoch uint32, after []byte, leaves *message.LeafSet, limit int,
		fn func(hash uint64, key, enc []byte) error,
	) (last []byte, err error)
	EarlierSums(p ring.Partition, leaf int) []uint64
	Healable
}

// Healable is the part of Repairable that brings back a damaged partition.
type Healable interface {
	Damage(ring.Partition) damage.Kind
	DamageFound() <-chan struct{}
	BeginRepair(p ring.Partition, epoch uint32) (record.Ballot, error)
	DiscardDamage(ring.Partition) error
	Repair(*message.Call)
	AcceptContents(ring.Partition) error
	Recheck(ring.Partition) error
}
