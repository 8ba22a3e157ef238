package store

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"

	"kai/node/internal/base/ring"
)

// A tally is what a partition must hold, judged by what was written to it: the sum of message.Term over its records.
// Each log entry carries the tally that holds after it, so a replay finds the right one wherever it begins or ends.
// See "Tallies" in DESIGN.md.
type tally struct {
	sum   uint64
	flags tallyFlags
}

type tallyFlags uint8

const (
	// tallied marks a log entry that has a sum in the place of its key's hash.
	tallied tallyFlags = 1 << iota
	// exact: sum is the partition's. Otherwise only its changes mean something.
	exact
	// lost: the disk lacks what was written. Only a scan that matches the sum proves the opposite.
	lost
	// unreadable: a read has failed for unknown keys. Any complete scan proves the opposite.
	unreadable

	damaged = lost | unreadable
)

func (t tally) is(f tallyFlags) bool { return t.flags&f != 0 }

// metaPartition stands for the named values, which have a tally like the records of a partition.
const metaPartition = ring.Partition(math.MaxUint32)

// tallies has the tally of every partition at one position of the log.
type tallies struct {
	of map[ring.Partition]tally
	// rest is for the partitions that were never written. It is exact if this build has created the table.
	rest tally
}

func (all *tallies) get(p ring.Partition) tally {
	if t, ok := all.of[p]; ok {
		return t
	}
	return all.rest
}

// follow moves all past a log entry.
func (all *tallies) follow(e *entry) {
	if e.flags&tallied == 0 { // its writer did not know what it replaced
		all.of[e.p] = tally{flags: all.get(e.p).flags & damaged}
		return
	}
	all.of[e.p] = tally{e.sum, e.flags &^ tallied}
}

// settle follows the replay of the log that the run described by st has left.
func (all *tallies) settle(st state) {
	switch {
	case !st.Known && len(all.of) == 0 && st.applied == position{}:
		all.rest.flags = exact
	case !st.Tallied: // an earlier release has run since
		all.forget()
	}
}

// talliesKey is the row of the tallies. It sorts directly behind appliedKey, so the two share a block of the table.
//
//	0 position in the log (16)   16 flags of the rest (1)   17 partition (4), flags (1) and sum (8), for each
const (
	talliesKey    = appliedKey + "-tallies"
	talliesHeader = 17
	tallyLen      = 13

	// A row above 512 KiB would be written in pieces, and a crash could leave it torn. So if there are more than
	// maxRowTallies, the partitions from upperTallies on have a second row of the same layout.
	upperTalliesKey = talliesKey + "-upper"
	upperTallies    = 1 << 15
	maxRowTallies   = 40_000
)

// rows stores the tallies that hold at pos. They must precede the appliedRow of pos. Each row is valid by itself: one
// that is ahead of the table's position does no harm, because the replay sets the same tallies again.
func (all *tallies) rows(pos position) []Row {
	partitions := slices.Sorted(maps.Keys(all.of))
	if len(partitions) <= maxRowTallies {
		return []Row{all.row(talliesKey, pos, all.rest, partitions)}
	}
	var lower, upper []ring.Partition
	for _, p := range partitions {
		if p >= upperTallies && p != metaPartition {
			upper = append(upper, p)
		} else {
			lower = append(lower, p)
		}
	}
	return []Row{all.row(upperTalliesKey, pos, all.rest, upper), all.row(talliesKey, pos, tally{}, lower)}
}

func (all *tallies) row(key string, pos position, rest tally, partitions []ring.Partition) Row {
	b := append(pos.append(make([]byte, 0, talliesHeader+tallyLen*len(partitions))), byte(rest.flags))
	for _, p := range partitions {
		t := all.of[p]
		b = append(binary.LittleEndian.AppendUint32(b, uint32(p)), byte(t.flags))
		b = binary.LittleEndian.AppendUint64(b, t.sum)
	}
	return Row{Key: []byte(key), Value: checksumMeta(key, b)}
}

// addRow takes the tallies of a row, and reports whether it is one.
func (all *tallies) addRow(b []byte) bool {
	if len(b) < talliesHeader || (len(b)-talliesHeader)%tallyLen != 0 {
		return false
	}
	all.rest.flags = tallyFlags(b[16])
	for rest := b[talliesHeader:]; len(rest) > 0; rest = rest[tallyLen:] {
		p := ring.Partition(binary.LittleEndian.Uint32(rest))
		all.of[p] = tally{binary.LittleEndian.Uint64(rest[5:]), tallyFlags(rest[4])}
	}
	return true
}

// readTallies returns the tallies from which the log is replayed.
func readTallies(t Table, st state) (tallies, error) {
	all := tallies{of: map[ring.Partition]tally{}}
	b, err := readRow(t, talliesKey)
	if err != nil {
		return all, err
	}
	upper, err := readRow(t, upperTalliesKey)
	if err != nil {
		return all, err
	}
	present := all.addRow(b)
	if len(upper) >= talliesHeader && !positionOf(upper).less(st.applied) { // otherwise 0.5.0 has run since
		all.addRow(upper)
	}
	if st.Tallied && (!present || positionOf(b).less(st.applied)) {
		return all, fmt.Errorf("%w: the sums of its partitions are out of date. If an earlier release was killed "+
			"while it started on this directory, let that start finish first. Otherwise: %s", ErrTableDamaged, whatToDo)
	}
	return all, nil
}
