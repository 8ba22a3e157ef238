package basefile

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"sort"

	"github.com/dgraph-io/badger/v4/options"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"
)

// Badger's builder writes the files. They are decoded here because its reader keeps each file open and mapped, and
// takes a damaged block for an empty one.
//
//	file   blocks | index | length of index 4 | checksum | length of checksum 4
//	block  entries | offset of each entry 4 | number of entries 4 | checksum | length of checksum 4
//	entry  bytes shared with the block's first key 2 | length of the rest 2 | rest of key | version 8 | 0 0 0 | record
const (
	blockBytes     = 4 << 10
	entryHeaderLen = 4
	versionLen     = 8
	valueHeaderLen = 3
	falsePositives = 0.001
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// builder encodes one file.
type builder struct {
	table *table.Builder
	key   []byte
}

// newBuilder returns a builder for about size bytes of keys and records.
func newBuilder(size int) *builder {
	return &builder{table: table.NewTableBuilder(table.Options{
		TableSize: uint64(size/2 + blockBytes), // it allocates twice that at first
		BlockSize: blockBytes, BloomFalsePositive: falsePositives, Compression: options.None,
	})}
}

func (b *builder) add(key, enc []byte) {
	b.key = binary.BigEndian.AppendUint64(append(b.key[:0], key...), ^uint64(1))
	b.table.Add(b.key, y.ValueStruct{Value: enc}, 0)
}

// finish returns the file and the offset of its index, or nil if nothing was added.
func (b *builder) finish() (data []byte, indexAt int) {
	defer b.table.Close()
	if b.table.Empty() {
		return nil, 0
	}
	data = b.table.Finish()
	rest, _, _ := cutLast(data)
	blocks, _, _ := cutLast(rest)
	return data, len(blocks)
}

// cutLast splits off a field that is followed by its length.
func cutLast(b []byte) (before, field []byte, ok bool) {
	end := len(b) - 4
	if end < 0 || int64(binary.BigEndian.Uint32(b[end:])) > int64(end) {
		return nil, nil, false
	}
	start := end - int(binary.BigEndian.Uint32(b[end:]))
	return b[:start], b[start:end], true
}

// matches reports whether sum is Badger's checksum message for data: a CRC-32C in protobuf field 2, omitted if zero.
func matches(data, sum []byte) bool {
	crc := crc32.Checksum(data, castagnoli)
	if crc == 0 {
		return len(sum) == 0
	}
	var want [1 + binary.MaxVarintLen32]byte
	return bytes.Equal(sum, binary.AppendUvarint(append(want[:0], 2<<3), uint64(crc)))
}

// parseIndex returns the verified index, given the end of a file from its start on.
func parseIndex(tail []byte) ([]byte, bool) {
	rest, sum, ok := cutLast(tail)
	if !ok {
		return nil, false
	}
	before, index, ok := cutLast(rest)
	return index, ok && len(before) == 0 && matches(index, sum)
}

// block is a verified block.
type block struct{ entries, offsets []byte }

func parseBlock(b []byte) (block, bool) {
	b, sum, ok := cutLast(b)
	if !ok || len(b) < 4 || !matches(b, sum) {
		return block{}, false
	}
	end := len(b) - 4
	start := end - 4*int(binary.BigEndian.Uint32(b[end:]))
	if start < 0 || start == end {
		return block{}, false
	}
	return block{b[:start], b[start:end]}, true
}

func (b block) len() int { return len(b.offsets) / 4 }

// entry returns entry i. Its key is built in buf.
func (b block) entry(i int, buf []byte) (key, enc []byte) {
	end := len(b.entries)
	if i+1 < b.len() {
		end = int(binary.NativeEndian.Uint32(b.offsets[4*(i+1):]))
	}
	e := b.entries[binary.NativeEndian.Uint32(b.offsets[4*i:]):end:end]
	shared, keyEnd := int(binary.NativeEndian.Uint16(e)), entryHeaderLen+int(binary.NativeEndian.Uint16(e[2:]))
	key = append(append(buf[:0], b.entries[entryHeaderLen:entryHeaderLen+shared]...), e[entryHeaderLen:keyEnd]...)
	return key[:len(key)-versionLen], e[keyEnd+valueHeaderLen:]
}

// search returns the first entry whose key is not less than key.
func (b block) search(key, buf []byte) int {
	return sort.Search(b.len(), func(i int) bool {
		k, _ := b.entry(i, buf)
		return bytes.Compare(k, key) >= 0
	})
}
