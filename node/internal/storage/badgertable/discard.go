package badgertable

import (
	"encoding/binary"
	"hash/crc32"
	"math"

	"kai/node/internal/storage/basefile"
)

func blockIsIntact(b []byte) bool {
	_, intact := basefile.ParseBlock(b)
	return intact
}

// emptyBlock returns a block of the given length, or nil. The index names a first key, so that is its only row: a
// deletion, whose value pads the block. basefile/format.go has the layout.
func emptyBlock(key []byte, length int) []byte {
	const rowHeader, valueHeader, trailer = 4, 3, 12
	// The checksum's encoding has a variable length, so the row's user byte is varied until the total is right.
	for user := 0; user <= math.MaxUint8; user += 2 * metaPieces {
		for checksumLen := 1 + binary.MaxVarintLen32; checksumLen >= 2; checksumLen-- {
			padding := length - rowHeader - len(key) - valueHeader - trailer - checksumLen
			if padding < 0 {
				continue
			}
			b := binary.NativeEndian.AppendUint16(make([]byte, 2, length), uint16(len(key)))
			b = append(append(b, key...), badgerDeleted, byte(user), 0) // the last is the expiry
			b = append(b, make([]byte, padding+4)...)                   // with the row's offset
			b = binary.BigEndian.AppendUint32(b, 1)
			sum := crc32.Checksum(b, castagnoli)
			b = binary.AppendUvarint(append(b, 2<<3), uint64(sum))
			if b = binary.BigEndian.AppendUint32(b, uint32(checksumLen)); len(b) == length && sum != 0 {
				return b
			}
		}
	}
	return nil
}
