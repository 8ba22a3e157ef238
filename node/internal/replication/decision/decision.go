// Package decision describes the registers in which a partition's members decide its configurations. The register of
// epoch e is written only in epochs below e, and deleted only from e on. No round that could write it can therefore
// find it deleted. See "Purging decisions" in node/internal/cluster/placement/DESIGN.md.
package decision

import (
	"bytes"
	"fmt"
	"strconv"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

const (
	beforePartition = "configuration of partition "
	beforeEpoch     = ", epoch "
)

// Prefix begins the keys of all decisions of p. The epoch follows in decimal, and then dots.
func Prefix(p ring.Partition) string { return fmt.Sprint(beforePartition, p, beforeEpoch) }

// Epoch returns the epoch that is decided under key. It reports false for any other key.
func Epoch(key []byte) (uint32, bool) {
	if !record.Internal(key) || !bytes.HasPrefix(key, []byte(beforePartition)) {
		return 0, false
	}
	_, rest, _ := bytes.Cut(key, []byte(beforeEpoch))
	digits, _, _ := bytes.Cut(rest, []byte("."))
	epoch, err := strconv.ParseUint(string(digits), 10, 32)
	return uint32(epoch), err == nil
}

// Untimely reports whether a proposal makes a decision too late or deletes it too early. A replica must refuse it.
func Untimely(key, enc []byte) bool {
	epoch, ok := Epoch(key)
	if !ok {
		return false
	}
	var r record.Record
	record.View(enc, &r)
	if r.Ballot.Epoch < epoch {
		return r.Kind == record.Tombstone
	}
	// Moves and repair propose existing decisions again, which keeps their versions. A new value has a version that its
	// coordinator drew after the ballot, in every release.
	return r.Kind == record.Value && r.Version.Slot() == r.Ballot.Stamp.Slot() && r.Version > r.Ballot.Stamp
}
