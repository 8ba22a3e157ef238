package store

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
)

// offlineSeed returns the seed of the entries in segment seq, also if its header is damaged.
func offlineSeed(seq uint64, buf []byte) uint32 {
	if !hasIntactHeader(buf) {
		if seed, ok := seedOfMarks(seq, buf); ok {
			return seed
		}
	}
	header := [segmentHeaderLen]byte(buf)
	binary.LittleEndian.PutUint64(header[16:], seq) // so that no entry of another segment is valid
	return seedOf(header[:])
}

// seedOfMarks derives the seed from the marks that name segment seq, which the leftovers in a reused file cannot do.
// The entry after a mark confirms its seed. All such marks must agree, because a value may look like one.
func seedOfMarks(seq uint64, buf []byte) (seed uint32, found bool) {
	for at := segmentHeaderLen; at+markLen <= len(buf); at += 8 {
		mark := buf[at : at+entryHeaderLen+16]
		if mark[24] != byte(kindMark) || positionOf(mark[entryHeaderLen:]).segment != seq {
			continue
		}
		candidate := seedForChecksum(binary.LittleEndian.Uint32(mark), mark[4:])
		if _, _, ok := parseEntry(buf[at+markLen:], candidate, uint32(at+markLen)); !ok {
			continue
		}
		if found && candidate != seed {
			return 0, false
		}
		seed, found = candidate, true
	}
	return seed, found
}

// seedForChecksum is the inverse of crc32.Update: it returns the seed with which data has that CRC-32C.
func seedForChecksum(sum uint32, data []byte) uint32 {
	state := ^sum
	for _, b := range slices.Backward(data) {
		for range 8 {
			carry := state >> 31
			state = (state^carry*crc32.Castagnoli)<<1 | carry
		}
		state ^= uint32(b)
	}
	return ^state
}
