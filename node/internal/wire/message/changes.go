package message

import (
	"encoding/binary"

	"kai/node/record"
)

// MaxEarlierSums bounds the sums of one Question.
const MaxEarlierSums = 16

// Question is an item of a History request. It asks which keys of a leaf were written or purged since the leaf last
// had one of the sums.
type Question struct {
	Leaf int
	Sums []uint64
}

// AppendQuestion appends leaf (1) count (1) sums (8 each).
func AppendQuestion(dst []byte, q Question) []byte {
	dst = append(dst, byte(q.Leaf), byte(len(q.Sums)))
	for _, sum := range q.Sums {
		dst = binary.LittleEndian.AppendUint64(dst, sum)
	}
	return dst
}

// NextQuestion reads the first question of b.
func NextQuestion(b []byte) (q Question, rest []byte, ok bool) {
	c := cursor{b: b}
	q.Leaf = int(c.u8())
	n := c.u8()
	for range min(n, MaxEarlierSums) {
		q.Sums = append(q.Sums, c.u64())
	}
	return q, c.b, !c.bad && n <= MaxEarlierSums
}

// Change is a key that was written or purged, with what it held before.
type Change struct {
	Key   []byte
	Term  uint64 // see Term; 0 if the key was absent
	Holds uint32 // see record.Holds
}

const unknownChanges = 1<<32 - 1

// AppendChanges appends the answer to a Question: count (4), and key (1+n) term (8) holds (4) for each change. It
// returns false, and dst as it was, if the answer belongs in another reply. One that fits no reply becomes unknown.
func AppendChanges(dst []byte, changes []Change, known bool) (answers []byte, ok bool) {
	at := len(dst)
	if known {
		dst = binary.LittleEndian.AppendUint32(dst, uint32(len(changes)))
		for _, c := range changes {
			dst = binary.LittleEndian.AppendUint64(appendShort(dst, c.Key), c.Term)
			dst = binary.LittleEndian.AppendUint32(dst, c.Holds)
		}
		if len(dst) <= maxAnswers {
			return dst, true
		}
		if at > 0 {
			return dst[:at], false
		}
	}
	return binary.LittleEndian.AppendUint32(dst[:at], unknownChanges), true
}

// NextChanges reads the first answer of b. The keys alias b.
func NextChanges(b []byte) (changes []Change, known bool, rest []byte, ok bool) {
	c := cursor{b: b}
	n := c.u32()
	for known = n != unknownChanges; known && n > 0 && !c.bad; n-- {
		change := Change{Key: c.short(), Term: c.u64(), Holds: c.u32()}
		c.bad = c.bad || len(change.Key) == 0 || len(change.Key) > record.MaxInternalKey
		changes = append(changes, change)
	}
	return changes, known, c.b, !c.bad
}

// AppendKey appends a key to the items of a Fetch, unless they are full.
func AppendKey(dst, key []byte) (items []byte, ok bool) {
	if len(dst)+1+len(key) > maxItems/8 {
		return dst, false
	}
	return appendShort(dst, key), true
}

// NextKey reads the first key of b. It aliases b.
func NextKey(b []byte) (key, rest []byte, ok bool) {
	c := cursor{b: b}
	key = c.short()
	return key, c.b, !c.bad && len(key) > 0 && len(key) <= record.MaxInternalKey
}

// AppendFetched appends a record (4+n) to the answer to a Fetch; it is empty for an absent key. A record that is too
// large to follow others is left out. more reports whether the answer has room for another.
func AppendFetched(dst, enc []byte) (answer []byte, more bool) {
	if len(dst) > 0 && len(dst)+len(enc) > maxAnswers {
		return dst, false
	}
	dst = appendLong(dst, enc)
	return dst, len(dst) < pageBytes
}

// NextFetched reads the first record of b and verifies it against its key. It aliases b.
func NextFetched(b, key []byte) (enc, rest []byte, ok bool) {
	c := cursor{b: b}
	if enc = c.long(); len(enc) == 0 {
		return nil, c.b, !c.bad
	}
	return enc, c.b, record.Check(key, enc) == nil
}
