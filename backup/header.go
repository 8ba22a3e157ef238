package backup

import (
	"bytes"
	"encoding/binary"
)

// header holds what was added to frames after format 2 was released. It is stored as a zstd skippable frame in
// front of the compressed data: decompression skips it, and encryption authenticates it.
type header struct {
	// signedOnly restricts the frame to signed manifests. It exposes a manifest whose signature was stripped.
	signedOnly bool
	// others is set in tables. For each leaf it counts the records that are not user records; nil if unknown.
	others []int64
	// locators is set in tables. It has an item, which may be nil, for each frame that the table lists.
	locators []*storedLocator
}

var headerMagic = []byte{0x5b, 0x2a, 0x4d, 0x18}

const (
	flagSignedOnly = 1 << iota
	flagCounts
	flagLocators
)

// maxLeaves bounds what a damaged object can make a reader allocate.
const maxLeaves = 1 << 24

// bias is what the format adds to the stored sum of leaf i in a signedOnly table. Readers subtract it.
func (h header) bias(i int, l leaf) uint64 {
	if h.signedOnly && (l.records > 0 || i == 0) {
		return 1
	}
	return 0
}

// appendTo appends nothing for the zero header.
func (h header) appendTo(dst []byte) []byte {
	body := []byte{0}
	if h.signedOnly {
		body[0] |= flagSignedOnly
	}
	if h.others != nil {
		body[0] |= flagCounts
		var pairs []byte
		count, next := 0, 0
		for leaf, n := range h.others {
			if n != 0 {
				pairs = binary.AppendUvarint(binary.AppendUvarint(pairs, uint64(leaf-next)), uint64(n))
				count, next = count+1, leaf+1
			}
		}
		body = binary.AppendUvarint(body, uint64(len(h.others)))
		body = append(binary.AppendUvarint(body, uint64(count)), pairs...)
	}
	if h.locators != nil {
		body[0] |= flagLocators
		body = appendLocators(body, h.locators)
	}
	if body[0] == 0 {
		return dst
	}
	dst = binary.LittleEndian.AppendUint32(append(dst, headerMagic...), uint32(len(body)))
	return append(dst, body...)
}

// headerOf decodes the header of a decrypted frame. It ignores unknown flags and trailing bytes.
func headerOf(frame []byte) (h header, ok bool) {
	rest, found := bytes.CutPrefix(frame, headerMagic)
	if !found {
		return h, true
	}
	if len(rest) < 4 || int64(binary.LittleEndian.Uint32(rest)) > int64(len(rest)-4) {
		return h, false
	}
	c := &cursor{b: rest[4:][:binary.LittleEndian.Uint32(rest)]}
	flags := c.bytes(1)[0]
	h.signedOnly = flags&flagSignedOnly != 0
	if flags&flagCounts != 0 {
		h.others = make([]int64, c.uvarint(maxLeaves))
		next := 0
		for range c.count(2) {
			leaf := next + c.index(len(h.others)-next)
			if c.bad {
				break
			}
			h.others[leaf], next = c.uvarint(maxRecords), leaf+1
		}
	}
	if flags&flagLocators != 0 {
		h.locators = c.locators()
	}
	return h, !c.bad
}
