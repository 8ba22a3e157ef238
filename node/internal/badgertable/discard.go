package badgertable

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"os"
	"runtime/debug"
	"slices"

	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/y"
)

// DiscardDamage empties the blocks that may hold keys from ≤ key < to and fail their checksums. It first passes the
// range of each block's keys to consent, and stops at an error of that. The rows of such a block are gone afterwards,
// and older versions of them may reappear. An error that wraps ErrDamaged means that the damage is of another kind.
//
// Badger cannot rewrite a chosen file, so the block is overwritten in place. A crash meanwhile leaves it damaged.
func (t *Table) DiscardDamage(from, to []byte, consent func(first, last []byte) error) error {
	db := t.use()
	defer db.release()
	for _, files := range db.latestFiles().levels {
		for _, f := range filesFrom(files, from) {
			if bytes.Compare(f.first, to) >= 0 {
				break
			}
			blocks, err := f.damagedBlocks(from, to)
			if err != nil {
				if err = db.blame(f, err); err != nil {
					return err
				}
			}
			for _, b := range blocks {
				if err := consent(y.ParseKey(b.firstKey), b.lastKey); err != nil {
					return err
				}
				if err := b.overwrite(f.name); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// damagedBlock is a block that fails its checksum.
type damagedBlock struct {
	offset, length int
	// firstKey has its version. No row of the block is behind lastKey.
	firstKey, lastKey []byte
}

// damagedBlocks returns the damaged ones among the blocks that a scan of the range verifies. A block that the disk
// cannot read is an error, because it may be intact.
func (f *tableFile) damagedBlocks(from, to []byte) (damaged []damagedBlock, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			damaged, err = nil, fmt.Errorf("unreadable index: %v", cause)
		}
	}()
	index, err := f.blocks()
	if err != nil {
		return nil, err
	}
	defer index.release()
	first, _ := index.blocksOf(from)
	last, _ := index.blocksOf(to)
	var buf []byte
	for i := first; i <= last; i++ {
		var at fb.BlockOffset
		if index.Offsets(&at, i); at.Len() > maxBlockBytes {
			return nil, errBlockLength
		}
		buf = slices.Grow(buf[:0], int(at.Len()))[:at.Len()]
		if err := f.readAt(buf, int(at.Offset())); err != nil {
			return nil, err
		}
		if blockIsIntact(buf) {
			continue
		}
		b := damagedBlock{int(at.Offset()), len(buf), bytes.Clone(at.KeyBytes()), f.last}
		if i+1 < index.OffsetsLength() {
			b.lastKey = bytes.Clone(index.firstKey(i + 1))
		}
		damaged = append(damaged, b)
	}
	return damaged, nil
}

func blockIsIntact(b []byte) bool {
	return len(b) >= 4 && int(binary.BigEndian.Uint32(b[len(b)-4:])) <= len(b)-4 && checksumMatches(cutTail(b))
}

// overwrite replaces the block by an empty one, durably.
func (b damagedBlock) overwrite(name string) error {
	empty := emptyBlock(b.firstKey, b.length)
	if empty == nil {
		return fmt.Errorf("%w: %s: no valid block has the length %d", ErrDamaged, name, b.length)
	}
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(empty, int64(b.offset))
	return errors.Join(err, f.Sync(), f.Close())
}

// emptyBlock returns a block of the given length, or nil. The index names a first key, so that is its only row: a
// deletion, whose value pads the block. See searchBlock for the layout.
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
