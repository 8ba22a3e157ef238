package bitflip

import (
	"bytes"
	"hash/crc32"
	"testing"
)

func TestOneBitIsCorrectedAndTwoAreNot(t *testing.T) {
	original := []byte("the state of a node, which no replica can return")
	sum := crc32.Checksum(original, castagnoli)
	for name, undo := range map[string]func([]byte, func() bool) bool{
		"Search":  Search,
		"Correct": func(b []byte, intact func() bool) bool { return Correct(b, sum, intact) },
	} {
		for bit := range 8 * len(original) {
			b := bytes.Clone(original)
			intact := func() bool { return crc32.Checksum(b, castagnoli) == sum }
			b[bit/8] ^= 1 << (bit % 8)
			if !undo(b, intact) || !bytes.Equal(b, original) {
				t.Fatalf("%s does not correct bit %d", name, bit)
			}
			b[bit/8] ^= 1<<(bit%8) | 1<<((bit+1)%8)
			damaged := bytes.Clone(b)
			if undo(b, intact) || !bytes.Equal(b, damaged) {
				t.Fatalf("%s changes data with two flips at bit %d", name, bit)
			}
		}
	}
}
