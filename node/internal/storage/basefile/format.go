package basefile

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"sort"
)

// The files have Badger's table format, without compression. DESIGN.md says why Badger's code is not used.
//
//	file   blocks | index | length of index 4 | checksum | length of checksum 4
//	block  entries | offset of each entry 4 | number of entries 4 | checksum | length of checksum 4
//	entry  bytes shared with the block's first key 2 | length of the rest 2 | rest of key | version 8 | 0 0 0 | record
const (
	blockBytes     = 4 << 10
	entryHeaderLen = 4
	versionLen     = 8
	valueHeaderLen = 3
	// filterBits for each key make a filter report about one absent key in a thousand.
	filterBits = 14
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// cutLast splits off a field that is followed by its length.
func cutLast(b []byte) (before, field []byte, ok bool) {
	end := len(b) - 4
	if end < 0 || int64(binary.BigEndian.Uint32(b[end:])) > int64(end) {
		return nil, nil, false
	}
	start := end - int(binary.BigEndian.Uint32(b[end:]))
	return b[:start], b[start:end], true
}

// matches reports whether sum is the checksum of data.
func matches(data, sum []byte) bool {
	var want [1 + binary.MaxVarintLen32]byte
	return bytes.Equal(sum, appendChecksum(want[:0], data))
}

// appendChecksum appends Badger's checksum message for data: a CRC-32C in protobuf field 2, omitted if zero.
func appendChecksum(dst, data []byte) []byte {
	if crc := crc32.Checksum(data, castagnoli); crc != 0 {
		return binary.AppendUvarint(append(dst, 2<<3), uint64(crc))
	}
	return dst
}

// CutIndex splits the end of a file into its index and what precedes that, and reports whether the index is intact.
func CutIndex(footer []byte) (before, index []byte, ok bool) {
	rest, sum, ok := cutLast(footer)
	if !ok {
		return nil, nil, false
	}
	before, index, ok = cutLast(rest)
	// Zeros would pass for an empty index, because the checksum of that is omitted.
	return before, index, ok && len(index) > 0 && matches(index, sum)
}

// parseIndex returns the verified index, given the end of a file from its start on.
func parseIndex(footer []byte) ([]byte, bool) {
	before, index, ok := CutIndex(footer)
	return index, ok && len(before) == 0
}

// Block is a verified block of a file in Badger's table format.
type Block struct{ entries, offsets []byte }

// ParseBlock reports whether b is exactly one intact block.
func ParseBlock(b []byte) (Block, bool) {
	b, sum, ok := cutLast(b)
	if !ok || len(b) < 4 || !matches(b, sum) {
		return Block{}, false
	}
	end := len(b) - 4
	start := end - 4*int(binary.BigEndian.Uint32(b[end:]))
	if start < 0 || start == end {
		return Block{}, false
	}
	return Block{b[:start], b[start:end]}, true
}

// Len returns the number of rows.
func (b Block) Len() int { return len(b.offsets) / 4 }

// entry returns entry i. Its key is built in buf.
func (b Block) entry(i int, buf []byte) (key, enc []byte) {
	key, value := b.Row(i, buf)
	return key[:len(key)-versionLen], value[valueHeaderLen:]
}

// Row returns row i, with the key's version and the value's header. The key is built in buf.
func (b Block) Row(i int, buf []byte) (key, value []byte) {
	end := len(b.entries)
	if i+1 < b.Len() {
		end = int(binary.NativeEndian.Uint32(b.offsets[4*(i+1):]))
	}
	e := b.entries[binary.NativeEndian.Uint32(b.offsets[4*i:]):end:end]
	shared, keyEnd := int(binary.NativeEndian.Uint16(e)), entryHeaderLen+int(binary.NativeEndian.Uint16(e[2:]))
	key = append(append(buf[:0], b.entries[entryHeaderLen:entryHeaderLen+shared]...), e[entryHeaderLen:keyEnd]...)
	return key, e[keyEnd:]
}

// search returns the first entry whose key is not less than key.
func (b Block) search(key, buf []byte) int {
	return sort.Search(b.Len(), func(i int) bool {
		k, _ := b.entry(i, buf)
		return bytes.Compare(k, key) >= 0
	})
}
