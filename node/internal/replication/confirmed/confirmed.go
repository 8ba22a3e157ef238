// Package confirmed keeps the one rule of nearest reads: a replica answers alone only with records that a quorum has
// confirmed since the replica last may have missed a write. See "Nearest reads" in
// node/internal/replication/quorum/DESIGN.md.
//
//	           Renew                    Confirm              Doubt
//	no contact -----> leaf is behind -----------> confirmed <-------> newer records in doubt
//	    ^                                                    Confirm
//	    +---- from any state: Drop, another epoch, or Life without a renewal
package confirmed

import (
	"math"
	"sync/atomic"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Life is how long a contact lasts without a renewal. It bounds the time for which a replica that is paused or cut off
// answers alone.
const Life = 3 * time.Second

// Table holds the contact of each partition of one replica. It is safe for concurrent use. A nil Table has no contacts.
type Table struct {
	contacts []atomic.Pointer[Contact]
}

// Contact is one unbroken period in which a replica has been in touch with the other members of a partition. What was
// confirmed belongs to the contact and ends with it, so a comparison that began before a gap cannot count after it.
// All times are those of clock.Now.
type Contact struct {
	// CompareAt is when the next comparison is due. It belongs to the goroutine that compares.
	CompareAt time.Duration

	epoch     uint32
	until     atomic.Int64
	confirmed atomic.Int64 // when a leaf was last confirmed
	// unconfirmed counts the leaves that are behind or in doubt. While it is zero, a read does not load its leaf, which
	// is rarely in the processor's cache. It rises before a leaf changes, and falls afterwards.
	unconfirmed atomic.Int32
	// leaves has the lowest ballot stamp in each leaf that may belong to an unconfirmed record. It is allocated
	// separately, so that the contacts of all partitions lie close together.
	leaves *[message.Leaves]atomic.Uint64
}

// Values of Contact.leaves besides stamps.
const (
	behind  = 0 // nothing is confirmed, not even the absence of a key
	noDoubt = math.MaxUint64
)

// New returns a table without contacts.
func New(partitions int) *Table { return &Table{make([]atomic.Pointer[Contact], partitions)} }

func (t *Table) load(p ring.Partition) *Contact {
	if t == nil || int(p) >= len(t.contacts) {
		return nil
	}
	return t.contacts[p].Load()
}

// Contact returns the contact of p in an epoch at the time now, or nil.
func (t *Table) Contact(p ring.Partition, epoch uint32, now time.Duration) *Contact {
	if c := t.load(p); c != nil && c.epoch == epoch && int64(now) < c.until.Load() {
		return c
	}
	return nil
}

// Renew notes that the members of p have answered a probe that was sent at the time asked. After a gap it begins a new
// contact, in which every leaf is behind. Only one goroutine may call it.
func (t *Table) Renew(p ring.Partition, epoch uint32, asked time.Duration) {
	c := t.Contact(p, epoch, clock.Now())
	if c == nil {
		c = &Contact{epoch: epoch, leaves: new([message.Leaves]atomic.Uint64)}
		c.unconfirmed.Store(message.Leaves)
		t.contacts[p].Store(c)
	}
	c.until.Store(int64(asked + Life))
}

// Drop ends the contact of p, because the replica may have missed a write.
func (t *Table) Drop(p ring.Partition) {
	if t.load(p) != nil {
		t.contacts[p].Store(nil)
	}
}

// DropAll is Drop for every partition.
func (t *Table) DropAll() {
	for p := range t.contacts {
		t.Drop(ring.Partition(p))
	}
}

// Doubt notes that the replica is about to store a record at ballot b that may never be chosen. The caller holds the
// lock of the key's leaf.
func (t *Table) Doubt(p ring.Partition, hash uint64, b record.Ballot) {
	if c := t.load(p); c != nil {
		leaf := &c.leaves[message.Leaf(hash)]
		if leaf.Load() == noDoubt {
			c.unconfirmed.Add(1)
		}
		leaf.Store(min(leaf.Load(), uint64(b.Stamp), noDoubt-1))
	}
}

// Confirm notes that a quorum holds exactly the records of the replica's leaf. The quorum was asked during this
// contact. The caller holds the lock of the leaf, which has no write in flight.
func (c *Contact) Confirm(leaf int) {
	c.confirmed.Store(int64(clock.Now())) // first: see Covers
	if c.leaves[leaf].Swap(noDoubt) != noDoubt {
		c.unconfirmed.Add(-1)
	}
}

// IsConfirmed reports whether all records of a leaf are confirmed.
func (c *Contact) IsConfirmed(leaf int) bool { return c.leaves[leaf].Load() == noDoubt }

// AllConfirmed reports whether a comparison could confirm nothing more.
func (c *Contact) AllConfirmed() bool { return c.unconfirmed.Load() == 0 }

// doubtFrom returns the value of a key's leaf.
func (c *Contact) doubtFrom(hash uint64) uint64 {
	if c.AllConfirmed() {
		return noDoubt
	}
	return c.leaves[message.Leaf(hash)].Load()
}

// CaughtUp reports whether a key's leaf has been confirmed during this contact, which may be nil.
func (c *Contact) CaughtUp(hash uint64) bool {
	return c != nil && c.doubtFrom(hash) != behind
}

// Covers reports whether the replica may answer alone with a key's record at ballot b, which is zero for an absent key.
// The caller has read the record after the time began. The contact may be nil.
//
// A confirmation does not count for a read that began before it, because the read may have found a record that was
// replaced just before the leaf was confirmed.
func (c *Contact) Covers(hash uint64, b record.Ballot, began time.Duration) bool {
	return c != nil && uint64(b.Stamp) < c.doubtFrom(hash) && c.confirmed.Load() < int64(began)
}
