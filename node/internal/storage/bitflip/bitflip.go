// Package bitflip undoes a single flipped bit in data that has a CRC-32C.
//
// Other damage to n bits passes for one flipped bit with a probability of n/2³². So the store corrects only short
// data that it cannot start without, and gives up other damaged records to repair.
package bitflip

import "hash/crc32"

// maxBytes bounds the data in which a bit is located by its checksum.
const maxBytes = 64 << 10

// Search flips each bit of b in turn, and keeps the first flip after which intact returns true. It suits the few bytes
// that say where the data and its checksum are.
func Search(b []byte, intact func() bool) bool {
	for bit := range 8 * len(b) {
		if try(b, bit, intact) {
			return true
		}
	}
	return false
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Correct flips the bit of b that gives it the wanted checksum, if there is one and intact then returns true.
func Correct(b []byte, want uint32, intact func() bool) bool {
	if len(b) > maxBytes {
		return false
	}
	// A CRC is linear, so the change that a flip causes depends only on its distance from the end.
	difference, change := crc32.Checksum(b, castagnoli)^want, uint32(1)
	for bit := 8*len(b) - 1; bit >= 0; bit-- {
		change = change>>1 ^ (change&1)*crc32.Castagnoli
		if change == difference {
			return try(b, bit, intact)
		}
	}
	return false
}

func try(b []byte, bit int, intact func() bool) bool {
	b[bit/8] ^= 1 << (bit % 8)
	if intact() {
		return true
	}
	b[bit/8] ^= 1 << (bit % 8)
	return false
}
