package receipt

import (
	"encoding/binary"
	"hash/crc32"
	"iter"

	"kai/node/record"
)

// A note is version (8), parent (8), Newest of the parent (8), era (4), and receipts.
//
// A receipt is ticket ID (8), length of the rest (2), status (1), marks (1), and as uvarints flags, expiry, token,
// number and the length of the value. The value follows if there is one: a byte 1 and the value, or a byte 0 and its
// CRC-32.
const (
	noteHead    = 28
	receiptHead = 10

	// maxValue is the largest value that a receipt repeats, and valuesUpTo the size of a note from which none does.
	maxValue   = 1 << 10
	valuesUpTo = 16 << 10
)

// BeginNote appends the head of the note of a proposal of version, which succeeds parent.
func BeginNote(dst []byte, version record.Version, parent *record.Record, era uint32) []byte {
	for _, v := range [...]record.Version{version, parent.Version, Newest(parent)} {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(v))
	}
	return binary.LittleEndian.AppendUint32(dst, era)
}

// AppendReceipt adds the result of the mutation with the given ticket ID to a note.
func AppendReceipt(note []byte, id uint64, res *record.Result) []byte {
	note = append(binary.LittleEndian.AppendUint64(note, id), 0, 0)
	at := len(note)
	note = append(note, byte(res.Status), byte(res.Marks))
	size := len(res.Value)
	for _, n := range [...]uint64{uint64(res.Flags), uint64(res.Expiry), uint64(res.CAS), res.Number, uint64(size)} {
		note = binary.AppendUvarint(note, n)
	}
	switch {
	case size == 0:
	case size <= maxValue && len(note) < valuesUpTo:
		note = append(append(note, 1), res.Value...)
	default:
		note = binary.LittleEndian.AppendUint32(append(note, 0), crc32.ChecksumIEEE(res.Value))
	}
	binary.LittleEndian.PutUint16(note[at-2:], uint16(len(note)-at))
	return note
}

// note is an encoded note of at least noteHead bytes.
type note []byte

func (n note) version() record.Version { return record.Version(binary.LittleEndian.Uint64(n)) }
func (n note) parent() record.Version  { return record.Version(binary.LittleEndian.Uint64(n[8:])) }
func (n note) before() record.Version  { return record.Version(binary.LittleEndian.Uint64(n[16:])) }
func (n note) era() uint32             { return binary.LittleEndian.Uint32(n[24:]) }

// receipts yields the ticket ID and the whole encoding of each receipt.
func (n note) receipts(yield func(id uint64, receipt []byte) bool) {
	for rest := n[noteHead:]; len(rest) >= receiptHead; {
		size := receiptHead + int(binary.LittleEndian.Uint16(rest[8:]))
		if size > len(rest) || !yield(binary.LittleEndian.Uint64(rest), rest[:size]) {
			return
		}
		rest = rest[size:]
	}
}

// result decodes a receipt. A value that the receipt does not repeat is taken from current, if that is still it.
func result(receipt, current []byte) (res record.Result, ok bool) {
	b := receipt[receiptHead:]
	if len(b) < 2 {
		return res, false
	}
	res.Status, res.Marks, b = record.Status(b[0]), record.Marks(b[1]), b[2:]
	var numbers [5]uint64
	for i := range numbers {
		n, size := binary.Uvarint(b)
		if size <= 0 {
			return res, false
		}
		numbers[i], b = n, b[size:]
	}
	res.Flags, res.Expiry = uint32(numbers[0]), uint32(numbers[1])
	res.CAS, res.Number = record.Version(numbers[2]), numbers[3]
	switch {
	case len(b) > 0 && b[0] == 1:
		res.Value = b[1:]
	case len(b) == 5 && binary.LittleEndian.Uint32(b[1:]) == crc32.ChecksumIEEE(current):
		res.Value = current
	}
	return res, res.Status != record.NoStatus && res.Status.Valid() && uint64(len(res.Value)) == numbers[4]
}

// History is the notes of one key that a coordinator has gathered, by version.
type History map[record.Version][]byte

// Add takes the notes of a Log's answer, and keeps referring to it.
func (h History) Add(answer []byte) {
	for len(answer) >= 4 {
		size := int(binary.LittleEndian.Uint32(answer))
		if answer = answer[4:]; size < noteHead || size > len(answer) {
			return
		}
		h[note(answer).version()], answer = answer[:size], answer[size:]
	}
}

// Step is one version in the history of a state.
type Step struct {
	Version record.Version
	note    note
}

// Walk yields the history of state from its last version back, until all the rest is at most after. It ends early with
// a step whose note is missing.
func (h History) Walk(state *record.Record, after record.Stamp) iter.Seq[Step] {
	return func(yield func(Step) bool) {
		version, newest := state.Version, Newest(state)
		for steps := 0; newest > after; steps++ {
			n := note(h[version])
			if steps > len(h) { // a damaged note has made a cycle
				n = nil
			}
			if !yield(Step{version, n}) || n == nil {
				return
			}
			version, newest = n.parent(), n.before()
		}
	}
}

// Missing reports that nothing is known about this version and those before it.
func (s Step) Missing() bool { return s.note == nil }

// Receipt returns the result of the mutation with the given ticket ID and the era of its note, if this version contains
// it. current is the key's value now. The status is Unknown if the result was a large value that has been replaced.
func (s Step) Receipt(id uint64, current []byte) (res record.Result, era uint32, found bool) {
	for other, receipt := range s.note.receipts {
		if other != id {
			continue
		}
		res, ok := result(receipt, current)
		if !ok {
			res = record.Result{Status: record.Unknown, Detail: "the value was replaced before it could be returned"}
		}
		return res, s.note.era(), true
	}
	return res, 0, false
}
