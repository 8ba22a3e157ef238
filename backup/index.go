package backup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
)

// Index locates the leaves and keys of one partition of a snapshot. It is safe for concurrent use.
type Index struct {
	manifest *Manifest
	*sheets  // a pointer, so that Index stays comparable
}

// sheets holds a table and its locators by leaf, so that a lookup needs only one range of them. A leaf's sheet is:
//
//	CRC-32C of the rest 4 | records | for each piece: pack, frame, layer, offset, length, locator with its length
type sheets struct {
	partition int
	packs     []PackID
	starts    []int64 // leaf i has the bytes from starts[i] to starts[i+1]
	content   io.ReaderAt
	memory    []byte // the content, until it is moved
}

// sheet is a table of one leaf, in which each piece has a frame and a locator of its own.
type sheet struct {
	table
	locators []*locator // nil for a frame without one
}

// OpenIndex reads the table of a partition.
func OpenIndex(ctx context.Context, b *Bucket, m *Manifest, partition int) (*Index, error) {
	indexes, errs := OpenIndexes(ctx, b, m, partition, partition+1)
	return indexes[0], errs[0]
}

// OpenIndexes returns the index or the error of each partition from one up to end. The tables of neighbors usually
// lie side by side, and take one request.
func OpenIndexes(ctx context.Context, b *Bucket, m *Manifest, from, end int) ([]*Index, []error) {
	return openIndexes(ctx, b, m, from, end, false)
}

// OpenKeyIndexes is OpenIndexes, and also reads what spares a lookup the rest of its leaf: 2 bytes for each record.
func OpenKeyIndexes(ctx context.Context, b *Bucket, m *Manifest, from, end int) ([]*Index, []error) {
	return openIndexes(ctx, b, m, from, end, true)
}

func openIndexes(ctx context.Context, b *Bucket, m *Manifest, from, end int, located bool) ([]*Index, []error) {
	indexes, errs := make([]*Index, end-from), make([]error, end-from)
	b, err := b.reader(m)
	if err != nil {
		return indexes, slices.Repeat([]error{err}, end-from)
	}
	unavailable := func(e Entry) bool { return e.Unavailable != "" }
	fetched := fetchTables(ctx, b, slices.DeleteFunc(slices.Clone(m.Entries[from:end]), unavailable))
	tables := make([]*table, end-from)
	var frames []frame
	for i, e := range m.Entries[from:end] {
		if unavailable(e) {
			errs[i] = e.errUnavailable()
			continue
		}
		o, _, err := e.decode(b, fetched[0], m.Leaves)
		fetched, errs[i] = fetched[1:], cmp.Or(ctx.Err(), err)
		if errs[i] == nil {
			tables[i] = o.last()
			frames = append(frames, o.last().frames...)
		}
	}
	var locators locatorFrames
	if located {
		locators, err = fetchLocators(ctx, b, frames)
	}
	for i, t := range tables {
		if errs[i] = cmp.Or(errs[i], err); errs[i] == nil {
			indexes[i], errs[i] = newIndex(m, from+i, t, locators)
		}
	}
	return indexes, errs
}

// locatorFrames holds the content of frames with locators.
type locatorFrames map[Ref][]byte

// fetchLocators reads the locators of frames that are not inline. It leaves out those that are damaged.
func fetchLocators(ctx context.Context, b *Bucket, frames []frame) (locatorFrames, error) {
	refs, all := locatorRefs(frames), locatorFrames{}
	fetched, _ := fetchFrames(ctx, b, refs)
	for i, ref := range refs {
		err := fetched[i].err
		if err == nil {
			all[ref], _, err = b.open(ref, fetched[i].frame)
		}
		if err != nil && !IsDamage(err) {
			return nil, err
		}
	}
	return all, ctx.Err()
}

// of returns the locator of a frame, or nil.
func (all locatorFrames) of(f frame) *locator {
	switch l := f.locator; {
	case l == nil:
		return nil
	case l.in == nil:
		return parseLocator(l.inline, f.Ref)
	case all[*l.in] == nil:
		return nil
	default:
		return parseLocator(all[*l.in][l.offset:][:l.length], f.Ref)
	}
}

func newIndex(m *Manifest, partition int, t *table, fetched locatorFrames) (*Index, error) {
	if records, _ := t.rows(); records != m.Entries[partition].Records {
		return nil, fmt.Errorf("%w: the table has %d records instead of %d",
			ErrDamaged, records, m.Entries[partition].Records)
	}
	s := &sheets{partition: partition, packs: packsOf(t.frames), starts: make([]int64, len(t.leaves)+1)}
	locators := make([]*locator, len(t.frames))
	for i, f := range t.frames {
		locators[i] = fetched.of(f)
	}
	var b, part []byte
	number := func(v int) { b = binary.AppendUvarint(b, uint64(v)) }
	for i, l := range t.leaves {
		b = append(b, make([]byte, crc32.Size)...)
		number(int(l.records))
		for _, p := range l.pieces {
			f := t.frames[p.frame]
			number(slices.Index(s.packs, f.Pack))
			b = appendRef(b, f.Ref)
			number(f.layer)
			number(p.offset)
			number(p.length)
			if part = part[:0]; locators[p.frame] != nil {
				part = locators[p.frame].appendTo(part, i)
			}
			number(len(part))
			b = append(b, part...)
		}
		binary.LittleEndian.PutUint32(b[s.starts[i]:], s.checksum(i, b[s.starts[i]+crc32.Size:]))
		s.starts[i+1] = int64(len(b))
	}
	s.memory = bytes.Clone(b)
	s.content = bytes.NewReader(s.memory)
	return &Index{m, s}, nil
}

// checksum covers a sheet's place too, so that no other sheet can pass for it. It is never zero, as a hole would be.
func (s *sheets) checksum(leaf int, content []byte) uint32 {
	return max(1, crc32.Update(uint32(s.partition*len(s.starts)+leaf), castagnoli, content))
}

// Size is the memory that x takes.
func (x *Index) Size() int64 {
	return int64(len(x.memory) + 8*len(x.starts) + len(x.packs)*len(PackID{}))
}

// Moved returns the same index with most of its bytes in a file, to which store writes them. Nothing relies on that
// file: if a read of it fails or is wrong, so does Lookup.
func (x *Index) Moved(store func(content []byte) (io.ReaderAt, error)) (*Index, error) {
	content, err := store(x.memory)
	if err != nil {
		return nil, err
	}
	moved := *x.sheets
	moved.content, moved.memory = content, nil
	return &Index{x.manifest, &moved}, nil
}

var errSheetChecksum = errors.New("its checksum does not match")

// sheetOf reads and decodes the sheet of a leaf.
func (x *Index) sheetOf(i int) (*sheet, error) {
	b := make([]byte, x.starts[i+1]-x.starts[i])
	_, err := x.content.ReadAt(b, x.starts[i])
	if err == nil && binary.LittleEndian.Uint32(b) != x.checksum(i, b[crc32.Size:]) {
		err = errSheetChecksum
	}
	if err != nil {
		return nil, fmt.Errorf("backup: read the local index of partition %d: %w", x.partition, err)
	}
	c := &cursor{b: b[crc32.Size:]}
	s := &sheet{table: table{inherited: x.manifest.Entries[x.partition].Inherited}}
	l := leaf{records: c.uvarint(maxRecords)}
	for len(c.b) > 0 && !c.bad {
		f := frame{Ref: c.ref(x.packs[c.index(len(x.packs))])}
		f.layer = int(c.uvarint(maxLayer))
		l.pieces = append(l.pieces, piece{len(s.frames), int(c.uvarint(f.Raw)), int(c.uvarint(f.Raw))})
		s.frames = append(s.frames, f)
		s.locators = append(s.locators, parseLocator(c.bytes(c.count(1)), f.Ref))
	}
	s.leaves = []leaf{l}
	return s, nil
}

// LeafCost is the memory that reading a leaf takes.
func (x *Index) LeafCost(leaf int) (bytes int64) {
	l, err := x.Lookup(leaf, nil)
	if err != nil {
		return 0 // Leaf reads nothing then
	}
	return l.Cost()
}

// Leaf returns the records of one leaf, as Restore would. They share memory with those of other leaves.
func (x *Index) Leaf(ctx context.Context, b *Bucket, leaf int) (items []Item, err error) {
	l, err := x.Lookup(leaf, nil)
	if err != nil {
		return nil, err
	}
	return l.Read(ctx, b)
}
