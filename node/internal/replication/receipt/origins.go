package receipt

import (
	"encoding/binary"
	"slices"

	"kai/node/record"
)

// Origins asks replicas to report their acceptance of a proposal to the origins of its mutations. It is the set of
// those replicas, as a bit for each member of the configuration (4), and then each origin's ID behind its length (1).
// Empty Origins ask for nothing.
type Origins []byte

const votersLen = 4

// Add returns o with a further origin and its voters. The ID has at most 255 bytes.
func (o Origins) Add(id []byte, voters uint32) Origins {
	if len(o) == 0 {
		o = append(o, 0, 0, 0, 0)
	}
	binary.LittleEndian.PutUint32(o, o.Voters()|voters)
	for other := range o.IDs {
		if slices.Equal(other, id) {
			return o
		}
	}
	return append(append(o, byte(len(id))), id...)
}

// Voters returns the set of replicas.
func (o Origins) Voters() uint32 {
	if len(o) < votersLen {
		return 0
	}
	return binary.LittleEndian.Uint32(o)
}

// IDs yields the ID of each origin.
func (o Origins) IDs(yield func([]byte) bool) {
	for rest := o[min(len(o), votersLen):]; len(rest) > 0; {
		end := 1 + int(rest[0])
		if end > len(rest) || !yield(rest[1:end]) {
			return
		}
		rest = rest[end:]
	}
}

// Repeats reports whether a receipt can repeat the value of res, so that a vote is enough to answer the client.
func Repeats(res *record.Result) bool { return len(res.Value) <= maxValue }

// Outcome is a mutation's part of a proposal.
type Outcome struct {
	Ticket  uint64 // the ID
	Version record.Version
	Result  record.Result // its value aliases the note
}

// Outcomes is a note as the origins of its mutations read it.
type Outcomes []byte

// All yields each outcome that the note has in full.
func (o Outcomes) All(yield func(Outcome) bool) {
	if len(o) < noteHead {
		return
	}
	for id, receipt := range note(o).receipts {
		res, whole := result(receipt, nil)
		if whole && !yield(Outcome{id, note(o).version(), res}) {
			return
		}
	}
}
