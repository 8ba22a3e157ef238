// Package damage holds what the store, the replica and repair say to each other about a partition whose records the
// disk has lost or corrupted. See "Damaged partitions" in node/internal/replication/repair/DESIGN.md.
package damage

import (
	"errors"
	"fmt"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

// Kind is how badly a partition is damaged on one node.
type Kind uint32

const (
	// None means that no damage is known.
	None Kind = iota
	// Corrupt means that some records fail their checksums. Their keys are known, so the others are still served.
	Corrupt
	// Lost means that records have vanished, gone back or become unreadable, and nobody knows which.
	Lost
)

// ErrLost is the error for a partition that is Lost. It wraps record.ErrCorrupt.
var ErrLost = fmt.Errorf("%w: the disk has lost records of the partition", record.ErrCorrupt)

// ErrNoReplica is the obstacle to a repair that only an operator can remove.
var ErrNoReplica = errors.New("no intact replica of it exists")

// Report describes a damaged partition.
type Report struct {
	Partition ring.Partition
	Kind      Kind
	// Obstacle is why the last attempt to repair it has failed, or nil before the first.
	Obstacle error
}

// NoReplica reports whether the partition waits for an operator.
func (r Report) NoReplica() bool { return errors.Is(r.Obstacle, ErrNoReplica) }

// Set is a set of partitions, with one bit for each. Releases exchange it.
type Set []byte

// Add puts p into the set.
func (s *Set) Add(p ring.Partition) {
	*s = append(*s, make([]byte, max(0, int(p/8)+1-len(*s)))...)
	(*s)[p/8] |= 1 << (p % 8)
}

// Has reports whether p is in the set.
func (s Set) Has(p ring.Partition) bool { return int(p/8) < len(s) && s[p/8]&(1<<(p%8)) != 0 }

// Replacer is the completion of a write whose writer knows what it replaces. The store keeps its tallies by that.
type Replacer interface {
	// Replaces returns the ballot of the key's newest staged or stored record, which is zero if there is none.
	Replaces() (b record.Ballot, known bool)
}
