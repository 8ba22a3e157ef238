package basefile

import (
	"encoding/binary"
	"errors"
	"hash/crc32"

	"kai/node/record"
)

// ErrChecksum is wrapped by the errors for bytes that the disk has returned, but that are wrong.
var ErrChecksum = errors.New("checksum mismatch")

// WalkBlocks reads a file in Badger's table format without its index. It calls fn with each row up to the first thing
// that is no intact block, and returns the offset of that. A key has its version, and a value its header.
func WalkBlocks(file []byte, fn func(key, value []byte)) (end int) {
	for {
		b, length := LeadingBlock(file[end:])
		if length == 0 {
			return end
		}
		for i := range b.Len() {
			fn(b.Row(i, nil))
		}
		end += length
	}
}

// LeadingBlock finds the end of the block at the start of data by its checksum. The length is zero if there is none.
func LeadingBlock(data []byte) (b Block, length int) {
	var crc uint32
	for at, summed := 0, 0; at < len(data); at++ {
		if data[at] != 2<<3 {
			continue
		}
		crc, summed = crc32.Update(crc, castagnoli, data[summed:at]), at
		stored, n := binary.Uvarint(data[at+1:])
		if end := at + 1 + n + 4; n > 0 && stored == uint64(crc) && end <= len(data) {
			if b, ok := ParseBlock(data[:end]); ok {
				return b, end
			}
		}
	}
	return Block{}, 0
}

// Failure returns why the index of f could not be opened, or nil. Every read of such a file fails.
func (f *File) Failure() error { return f.failure }

// eachWithoutIndex is EachReadable for a file that has lost its index.
func (f *File) eachWithoutIndex(fn func(key, enc []byte)) error {
	data := make([]byte, f.indexAt)
	for at := 0; at < len(data); at += blockBytes {
		if err := f.dir.disk.ReadAt(f.name, data[at:min(at+blockBytes, len(data))], int64(at)); err != nil {
			if err := f.unreadable(err); !errors.Is(err, record.ErrCorrupt) {
				return err
			}
			break
		}
	}
	WalkBlocks(data, func(key, value []byte) { fn(key[:len(key)-versionLen], value[valueHeaderLen:]) })
	return nil
}
