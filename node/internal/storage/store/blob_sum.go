package store

import (
	"encoding/binary"
	"slices"
)

// The sum of a blob file lets the collector remove the file without reading it. Each entry adds a hash of its offset
// before the table points to it, and subtracts that hash after the pointer was replaced. A sum of zero thus proves that
// every entry was seen to go, each exactly once. A crash or a damaged row can only keep a sum from reaching zero.

// spaceBlobSum holds a row for each blob file with a known sum: the size that the sum covers, and the sum.
const spaceBlobSum = 'c'

func sumKey(id uint64) []byte { return binary.BigEndian.AppendUint64([]byte{spaceBlobSum}, id) }

// entryTerm is the part of its file's sum that an entry contributes. It is the finalizer of SplitMix64.
func entryTerm(offset uint32) uint64 {
	x := uint64(offset) + 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// entries is a set of entries of one file.
type entries struct {
	bytes int64
	sum   uint64
}

func (e entries) with(key []byte, p pointer) entries {
	return entries{e.bytes + p.entrySize(key), e.sum + entryTerm(p.offset)}
}

// appendSumRow adds the row of f, if its sum is known. The caller holds blobs.mu.
func (f *blobFile) appendSumRow(rows []Row) []Row {
	if !f.summed {
		return rows
	}
	key := sumKey(f.id)
	value := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, uint64(f.size)), f.sum)
	return append(rows, Row{Key: key, Value: checksumMeta(string(key), value)})
}

// unused reports whether the sum proves that nothing points into f.
func (b *blobs) unused(f *blobFile) bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return f.summed && f.sum == 0
}

// openSums reads the files' sums and extents, and returns the deletions of the rows that do not count. No sum counts
// unless kept says that the previous run has maintained them.
func (b *blobs) openSums(kept bool) (stale []Row, err error) {
	const keyLen = 9
	err = b.table.Scan([]byte{spaceBlobSum}, []byte{spaceBlobSum + 1}, func(key, stored []byte) error {
		var f *blobFile
		value, err := openMeta(string(key), stored)
		if err == nil && len(key) >= keyLen {
			f = b.files[binary.BigEndian.Uint64(key[1:])]
		}
		switch {
		case f != nil && len(key) > keyLen:
			f.parseExtents(value)
		case f != nil && kept && len(value) == 16 && f.size == int64(binary.LittleEndian.Uint64(value)):
			f.summed, f.sum = true, binary.LittleEndian.Uint64(value[8:])
		default:
			stale = append(stale, Row{Key: slices.Clone(key), Delete: true})
		}
		return nil
	})
	return stale, err
}
