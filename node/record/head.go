package record

import (
	"encoding/binary"
	"hash/crc32"
	"math/bits"
)

// A head is an encoding without its value. It has the checksum of the whole record. A CRC is linear, so the value's
// share of that checksum follows from the head and the value's length, and can be carried over to another head.

// AppendHead appends the head of r, which keeps the value of the record whose head is old. That value has omitted
// bytes, and r.Value is ignored.
func AppendHead(dst, key []byte, r *Record, old []byte, omitted int) []byte {
	at, bare := len(dst), *r
	bare.Value = nil
	dst = Append(dst, key, &bare)
	binary.LittleEndian.PutUint32(dst[at+4:], carriedChecksum(key, dst[at:], old, omitted))
	return dst
}

// KeepsValue reports whether head is intact, and fits the value of omitted bytes that follows the intact head old. It
// detects damage. It does not identify a value, because a client can give two values the same checksum.
func KeepsValue(key, head, old []byte, omitted int) bool {
	return len(head) >= headerLen && checkHeader(head) == nil && len(head) == valueAt(head) &&
		Kind(head[1]) == Value && Kind(old[1]) == Value &&
		binary.LittleEndian.Uint32(head[4:]) == carriedChecksum(key, head, old, omitted)
}

// carriedChecksum returns the checksum of head followed by the value of old.
func carriedChecksum(key, head, old []byte, omitted int) uint32 {
	difference := checksum(key, head) ^ checksum(key, old[:valueAt(old)])
	for n := uint(omitted); n != 0; n &= n - 1 {
		difference = multiply(difference, byteShifts[bits.TrailingZeros(n)])
	}
	return binary.LittleEndian.Uint32(old[4:]) ^ difference
}

// byteShifts[k] is the factor by which 2^k further bytes change the difference between two checksums.
var byteShifts = func() (shifts [bits.UintSize]uint32) {
	shifts[0] = 1 << (31 - 8) // x^8, with the bits in the reversed order of CRC-32C
	for k := 1; k < len(shifts); k++ {
		shifts[k] = multiply(shifts[k-1], shifts[k-1])
	}
	return shifts
}()

// multiply returns the product of two polynomials, modulo that of CRC-32C.
func multiply(a, b uint32) (product uint32) {
	for ; a != 0; a <<= 1 {
		product ^= b & -(a >> 31)
		b = b>>1 ^ crc32.Castagnoli&-(b&1)
	}
	return product
}
