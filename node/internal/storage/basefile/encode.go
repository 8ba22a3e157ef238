package basefile

import (
	"encoding/binary"
	"slices"

	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/y"
	flatbuffers "github.com/google/flatbuffers/go"
)

const (
	// version is Badger's version of every key.
	version = 1
	// blockTrailerLen is the most that follows the offsets in a block.
	blockTrailerLen = 4 + 1 + binary.MaxVarintLen32 + 4
)

// encoder encodes one file from records in key order.
type encoder struct {
	data    []byte
	start   int    // of the open block
	offsets []byte // of its entries
	first   []byte // its first key, with the version
	key     []byte
	hashes  []uint32
	index   *flatbuffers.Builder
	blocks  []flatbuffers.UOffsetT
}

// newEncoder returns an encoder for so many records, whose keys and encodings have size bytes.
func newEncoder(records, size int) *encoder {
	size += records * (entryHeaderLen + versionLen + valueHeaderLen + 4)
	index := size/32 + records*filterBits/8 + 512
	return &encoder{
		data: make([]byte, 0, size+index), hashes: make([]uint32, 0, records), index: flatbuffers.NewBuilder(index),
	}
}

func (e *encoder) add(key, enc []byte) {
	e.key = binary.BigEndian.AppendUint64(append(e.key[:0], key...), ^uint64(version))
	need := entryHeaderLen + len(e.key) + valueHeaderLen + len(enc) + 4
	if len(e.data)-e.start+len(e.offsets)+need+blockTrailerLen > blockBytes {
		e.endBlock()
	}
	shared := 0
	if len(e.offsets) == 0 {
		e.first = append(e.first[:0], e.key...)
	} else {
		for shared < min(len(e.first), len(e.key)) && e.first[shared] == e.key[shared] {
			shared++
		}
	}
	e.offsets = binary.NativeEndian.AppendUint32(e.offsets, uint32(len(e.data)-e.start))
	e.data = binary.NativeEndian.AppendUint16(e.data, uint16(shared))
	e.data = binary.NativeEndian.AppendUint16(e.data, uint16(len(e.key)-shared))
	e.data = append(append(append(e.data, e.key[shared:]...), 0, 0, 0), enc...)
	e.hashes = append(e.hashes, y.Hash(key))
}

func (e *encoder) endBlock() {
	if len(e.offsets) == 0 {
		return
	}
	e.data = binary.BigEndian.AppendUint32(append(e.data, e.offsets...), uint32(len(e.offsets)/4))
	e.appendChecksum(e.data[e.start:])
	key := e.index.CreateByteVector(e.first)
	fb.BlockOffsetStart(e.index)
	fb.BlockOffsetAddKey(e.index, key)
	fb.BlockOffsetAddOffset(e.index, uint32(e.start))
	fb.BlockOffsetAddLen(e.index, uint32(len(e.data)-e.start))
	e.blocks = append(e.blocks, fb.BlockOffsetEnd(e.index))
	e.start, e.offsets = len(e.data), e.offsets[:0]
}

// appendChecksum appends the checksum of covered, and its length.
func (e *encoder) appendChecksum(covered []byte) {
	at := len(e.data)
	e.data = appendChecksum(e.data, covered)
	e.data = binary.BigEndian.AppendUint32(e.data, uint32(len(e.data)-at))
}

// finish returns the file, which has at least one record, and the offset of its index.
func (e *encoder) finish() (data []byte, indexAt int) {
	e.endBlock()
	b := e.index
	fb.TableIndexStartOffsetsVector(b, len(e.blocks))
	for _, block := range slices.Backward(e.blocks) {
		b.PrependUOffsetT(block)
	}
	blocks := b.EndVector(len(e.blocks))
	filter := b.CreateByteVector(y.NewFilter(e.hashes, filterBits))
	fb.TableIndexStart(b)
	fb.TableIndexAddOffsets(b, blocks)
	fb.TableIndexAddBloomFilter(b, filter)
	fb.TableIndexAddMaxVersion(b, version)
	fb.TableIndexAddKeyCount(b, uint32(len(e.hashes)))
	fb.TableIndexAddUncompressedSize(b, uint32(e.start))
	fb.TableIndexAddOnDiskSize(b, uint32(e.start))
	b.Finish(fb.TableIndexEnd(b))
	index := b.FinishedBytes()
	e.data = binary.BigEndian.AppendUint32(append(e.data, index...), uint32(len(index)))
	e.appendChecksum(index)
	return e.data, e.start
}
