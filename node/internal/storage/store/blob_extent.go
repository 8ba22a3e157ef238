package store

import (
	"encoding/binary"
	"slices"
)

// Each batch of the applier leaves a run of a partition's records in a blob file, and the runs of the next partitions
// behind it. A scan goes by key, so it jumps between all runs of its partition, and would cost a request to the disk
// for each record. It therefore reads extents: consecutive whole runs, or a part of a long one. Extents are only advice
// to the kernel, so wrong or missing ones cost nothing but time.
const (
	// A volume charges about as much for a request of minExtent as for a smaller one.
	minExtent, maxExtent = 32 << 10, 128 << 10
	// extentsSuffix follows the key of a file's sum in that of its extents.
	extentsSuffix = 'x'
)

func extentsKey(id uint64) []byte { return append(sumKey(id), extentsSuffix) }

// extentCutter finds the extents of the file that a writer appends to.
type extentCutter struct {
	start     int64 // of the current extent
	partition [4]byte
}

// cutsAt reports whether the entry of key, at offset, starts another extent.
func (c *extentCutter) cutsAt(key []byte, offset int64, newBatch bool) bool {
	partition := [4]byte(key[1:])
	newRun, length := newBatch || partition != c.partition, offset-c.start
	c.partition = partition
	if length < minExtent || length < maxExtent && !newRun {
		return false
	}
	c.start = offset
	return true
}

// extentsRow lists the offsets at which the extents of f start, except the first. The caller holds blobs.mu.
func (f *blobFile) extentsRow() Row {
	var value []byte
	for _, offset := range f.cuts {
		value = binary.LittleEndian.AppendUint32(value, offset)
	}
	key := extentsKey(f.id)
	return Row{Key: key, Value: checksumMeta(string(key), value)}
}

func (f *blobFile) parseExtents(value []byte) {
	for ; len(value) >= 4; value = value[4:] {
		f.cuts = append(f.cuts, binary.LittleEndian.Uint32(value))
	}
}

// extentAt returns the extent with the entry at offset. A file of an earlier release has none, nor has one that is read
// offline. They give an aligned range instead. The caller holds blobs.mu.
func (f *blobFile) extentAt(offset uint32) (from, to int64) {
	i, _ := slices.BinarySearch(f.cuts, offset+1)
	if i > 0 {
		from = int64(f.cuts[i-1])
	}
	to = f.size
	if i < len(f.cuts) {
		to = int64(f.cuts[i])
	}
	if to-from > 2*maxExtent || to <= int64(offset) {
		from = int64(offset) &^ (minExtent - 1)
		to = from + minExtent
	}
	return from, to
}

// readAround has the kernel read the extent with the entry of p, unless it has done so.
func (b *blobs) readAround(key []byte, p pointer) {
	size := p.entrySize(key)
	if size >= maxExtent {
		return
	}
	b.mu.RLock()
	f := b.files[p.file]
	if f == nil {
		b.mu.RUnlock()
		return
	}
	from, to := f.extentAt(p.offset)
	b.mu.RUnlock()
	b.handles.willRead(f, from, max(to, int64(p.offset)+size)-from)
}
