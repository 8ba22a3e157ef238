package basefile

import (
	"bytes"
	"encoding/binary"
	"testing"
)

// checksummed appends the checksum of data and its length to b.
func checksummed(b, data []byte) []byte {
	sum := appendChecksum(nil, data)
	return binary.BigEndian.AppendUint32(append(b, sum...), uint32(len(sum)))
}

func TestParsersRefuseDamage(t *testing.T) {
	// One row with the key "k", and its offset.
	rows := append(binary.NativeEndian.AppendUint16([]byte{0, 0}, 1), 'k', 0, 0, 0, 0)
	blockOf := func(count uint32) []byte {
		b := binary.BigEndian.AppendUint32(bytes.Clone(rows), count)
		return checksummed(b, b)
	}
	isBlock := func(b []byte) bool {
		_, ok := ParseBlock(b)
		return ok
	}
	isIndex := func(b []byte) bool {
		_, _, ok := CutIndex(b)
		return ok
	}
	index := checksummed(binary.BigEndian.AppendUint32([]byte("index"), 5), []byte("index"))
	for name, c := range map[string]struct {
		sound   []byte
		accepts func([]byte) bool
	}{"block": {blockOf(1), isBlock}, "index": {index, isIndex}} {
		if !c.accepts(c.sound) {
			t.Errorf("a sound %s is refused", name)
		}
		for n := range len(c.sound) {
			if c.accepts(c.sound[:n]) || c.accepts(make([]byte, n)) {
				t.Errorf("%s: its first %d bytes, or as many zeros, are accepted", name, n)
			}
		}
		for bit := range 8 * len(c.sound) {
			flipped := bytes.Clone(c.sound)
			flipped[bit/8] ^= 1 << (bit % 8)
			if c.accepts(flipped) {
				t.Errorf("%s: a flip of bit %d is accepted", name, bit)
			}
		}
	}
	for _, count := range []uint32{0, 3, 1 << 31} {
		if isBlock(blockOf(count)) {
			t.Errorf("a block of one row may claim %d", count)
		}
	}
	before, found, ok := CutIndex(append([]byte("blocks"), index...))
	if !ok || string(before) != "blocks" || string(found) != "index" {
		t.Errorf("the end of a file is cut into %q and %q: %t", before, found, ok)
	}
}
