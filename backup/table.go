package backup

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
)

// table says where the records of one partition are.
type table struct {
	frames  []frame
	leaves  []leaf
	layered bool // it is encoded in format 3
	// inherited is Entry.Inherited. It is not encoded, because generations share tables.
	inherited int
	// prefetched may hold frames that read then does not request.
	prefetched prefetched
}

// frame is one in which some of a partition's records lie, beside those of others perhaps.
type frame struct {
	Ref
	own int64 // of the partition, of Raw, when it was written
	// layer orders frames by age. A key occurs once in a layer, and supersedes the same key in lower ones. Above
	// layer 0, a record with an empty key marks the key in its value as removed.
	layer int
	// locator is nil if the frame has none. It is stored in the table's header.
	locator *storedLocator
}

// leaf is one of the parts that a partition's records are compared in.
type leaf struct {
	sum     uint64 // as Source has it
	records int64
	pieces  []piece // oldest layer first
	// stale counts the stored rows that are superseded or mark a removal; staleBytes estimates their size.
	stale, staleBytes int64
}

// piece is a run of a frame's raw bytes: records of one leaf, one behind the other.
type piece struct{ frame, offset, length int }

// packs lists what the frames and their locators lie in.
func (t *table) packs() []PackID { return packsWithLocators(t.frames) }

func packsWithLocators(frames []frame) []PackID {
	ids := packsOf(frames)
	for _, r := range locatorRefs(frames) {
		if !slices.Contains(ids, r.Pack) {
			ids = append(ids, r.Pack)
		}
	}
	return ids
}

func packsOf(frames []frame) []PackID {
	var ids []PackID
	seen := map[PackID]bool{}
	for _, f := range frames {
		if !seen[f.Pack] {
			seen[f.Pack] = true
			ids = append(ids, f.Pack)
		}
	}
	return ids
}

// tableMagic begins a table. Those of format 1 had none, and never began so: zero packs hold zero frames.
var tableMagic, layeredMagic = []byte{0, Format}, []byte{0, FormatLayered}

// encode writes what differs from base, or, where that is nil, from a table without records. Behind the lists of packs and of frames that base does not have come
// columns of the leaves that differ, and of their pieces: numbers of one kind side by side are what compresses.
func (t *table) encode(base *table) []byte {
	b, _ := t.encodeLocated(base)
	return b
}

// encodeLocated is encode, and also returns the locators of the frames that it lists.
func (t *table) encodeLocated(base *table) (_ []byte, locators []*storedLocator) {
	if base == nil {
		base = &table{leaves: make([]leaf, len(t.leaves))}
	}
	// By all that is said of a frame, not by its place: a damaged table may say something else of a place than base does.
	numbers := make(map[frame]int, len(base.frames)+len(t.frames))
	for i, f := range base.frames {
		numbers[f] = i
	}
	var frames []frame
	for _, f := range t.frames {
		if _, known := numbers[f]; !known {
			numbers[f] = len(base.frames) + len(frames)
			frames, locators = append(frames, f), append(locators, f.locator)
		}
	}
	var differ []int
	for i := range t.leaves {
		if !t.sameLeaf(base, i) {
			differ = append(differ, i)
		}
	}
	b, changed := slices.Clone(tableMagic), slices.Clone(t.leaves)
	kept := make([]int, len(differ)) // leading pieces that base has too
	if t.layered {
		b = slices.Clone(layeredMagic)
		for k, i := range differ {
			kept[k] = t.sharedPieces(base, i)
			changed[i].pieces = changed[i].pieces[kept[k]:]
		}
	}
	number := func(v int) { b = binary.AppendUvarint(b, uint64(v)) }
	each := func(f func(l leaf)) {
		for _, i := range differ {
			f(changed[i])
		}
	}
	ids := packsOf(frames)
	number(len(ids))
	for _, id := range ids {
		b = append(b, id[:]...)
	}
	number(len(frames))
	for _, f := range frames {
		for _, v := range []int64{int64(slices.Index(ids, f.Pack)), f.Offset, f.Length, f.Raw, f.own} {
			number(int(v))
		}
		if b = append(b, f.Sum[:]...); t.layered {
			number(f.layer)
		}
	}
	number(len(differ))
	next := 0
	for _, i := range differ {
		number(i - next)
		next = i + 1
	}
	each(func(l leaf) { b = binary.LittleEndian.AppendUint64(b, l.sum) })
	each(func(l leaf) { number(int(l.records)) })
	if t.layered {
		each(func(l leaf) { number(int(l.stale)) })
		each(func(l leaf) { number(int(l.staleBytes)) })
		for _, n := range kept {
			number(n)
		}
	}
	each(func(l leaf) { number(len(l.pieces)) })
	eachPiece := func(f func(p piece)) {
		each(func(l leaf) {
			for _, p := range l.pieces {
				p.frame = numbers[t.frames[p.frame]]
				f(p)
			}
		})
	}
	eachPiece(func(p piece) { number(p.frame) })
	eachPiece(func(p piece) { number(p.length) })
	var last piece
	eachPiece(func(p piece) {
		b = binary.AppendVarint(b, int64(p.offset-last.behind(p.frame)))
		last = p
	})
	return b, locators
}

// behind is where the next piece of a frame most likely begins.
func (p piece) behind(frame int) int {
	if p.frame != frame {
		return 0
	}
	return p.offset + p.length
}

// sameLeaf tells whether leaf i is the same in both.
func (t *table) sameLeaf(o *table, i int) bool {
	a, b := t.leaves[i], o.leaves[i]
	return a.sum == b.sum && a.records == b.records && a.stale == b.stale && a.staleBytes == b.staleBytes &&
		len(a.pieces) == len(b.pieces) && t.sharedPieces(o, i) == len(a.pieces)
}

// sharedPieces counts the leading pieces of leaf i that are the same in both.
func (t *table) sharedPieces(o *table, i int) (n int) {
	a, b := t.leaves[i].pieces, o.leaves[i].pieces
	for n < min(len(a), len(b)) && a[n].offset == b[n].offset && a[n].length == b[n].length &&
		t.frames[a[n].frame] == o.frames[b[n].frame] {
		n++
	}
	return n
}

// decodeTable reads what encode wrote, and leaves base as it is.
// locators is nil, or has an item for each frame that the table lists.
func decodeTable(b []byte, base *table, leaves int, locators ...*storedLocator) (*table, error) {
	layered := bytes.HasPrefix(b, layeredMagic)
	if !layered && !bytes.HasPrefix(b, tableMagic) {
		return decodeTable1(b, leaves)
	}
	if base == nil {
		base = &table{leaves: make([]leaf, leaves)}
	}
	c := &cursor{b: b[len(tableMagic):]}
	listed := c.frames(int(b[1]))
	if len(locators) > 0 && len(locators) != len(listed) {
		return nil, fmt.Errorf("%w table", ErrDamaged)
	}
	for i, l := range locators {
		listed[i].locator = l
	}
	t := &table{frames: slices.Concat(base.frames, listed), leaves: slices.Clone(base.leaves), layered: layered}
	differ := make([]*leaf, c.count(11))
	next := 0
	for k := range differ {
		i := next + int(c.uvarint(int64(leaves)))
		if c.bad || i >= len(t.leaves) {
			return nil, fmt.Errorf("%w table", ErrDamaged)
		}
		differ[k], next = &t.leaves[i], i+1
	}
	for _, l := range differ {
		l.sum = binary.LittleEndian.Uint64(c.bytes(8))
	}
	for _, l := range differ {
		l.records, l.stale, l.staleBytes = c.uvarint(maxRecords), 0, 0
	}
	kept := make([]int, len(differ))
	if layered {
		for _, l := range differ {
			l.stale = c.uvarint(maxRecords)
		}
		for _, l := range differ {
			l.staleBytes = c.uvarint(maxLeafBytes)
		}
		for k, l := range differ {
			kept[k] = int(c.uvarint(int64(len(l.pieces))))
		}
	}
	pieces := 0
	for k, l := range differ {
		n := c.count(3)
		if pieces += n; pieces > len(c.b) { // each takes some of what is left
			return nil, fmt.Errorf("%w table", ErrDamaged)
		}
		l.pieces = slices.Concat(l.pieces[:kept[k]], make([]piece, n))
	}
	eachPiece := func(f func(p *piece)) {
		for i, l := range differ {
			for k := kept[i]; k < len(l.pieces); k++ {
				f(&l.pieces[k])
			}
		}
	}
	eachPiece(func(p *piece) { p.frame = c.index(len(t.frames)) })
	eachPiece(func(p *piece) { p.length = int(c.uvarint(maxRaw)) })
	var last piece
	eachPiece(func(p *piece) {
		p.offset = last.behind(p.frame) + int(c.varint())
		last = *p
	})
	return t.check(c, leaves)
}

// check ends decoding. It verifies that the input was consumed exactly and that each piece lies within its frame.
func (t *table) check(c *cursor, leaves int) (*table, error) {
	if c.bad || len(c.b) > 0 || len(t.leaves) != leaves {
		return nil, fmt.Errorf("%w table", ErrDamaged)
	}
	for _, l := range t.leaves {
		layer := 0
		for _, p := range l.pieces {
			f := t.frames[p.frame]
			if p.offset < 0 || int64(p.offset)+int64(p.length) > f.Raw || f.layer < layer {
				return nil, fmt.Errorf("%w table", ErrDamaged)
			}
			layer = f.layer
		}
	}
	t.compact()
	return t, nil
}

// compact drops the frames that no leaf refers to, and orders the rest by their first use. It copies the frames and
// the pieces, which t may share with another table.
func (t *table) compact() {
	numbers := make([]int, len(t.frames)) // new ones, from 1
	var used []frame
	for i := range t.leaves {
		l := &t.leaves[i]
		l.pieces = slices.Clone(l.pieces)
		for k := range l.pieces {
			p := &l.pieces[k]
			if numbers[p.frame] == 0 {
				used = append(used, t.frames[p.frame])
				numbers[p.frame] = len(used)
			}
			p.frame = numbers[p.frame] - 1
		}
	}
	t.frames = used
}

// Limits of a leaf, and of the number of a layer.
const maxRecords, maxLeafBytes, maxLayer = 1 << 40, 1 << 48, 1 << 30

// cursor reads what encode wrote; after the first thing that cannot be, bad is set and all is zero.
type cursor struct {
	b   []byte
	bad bool
}

func (c *cursor) uvarint(limit int64) int64 {
	v, n := binary.Uvarint(c.b)
	if n <= 0 || v > uint64(limit) || c.bad {
		c.bad = true
		return 0
	}
	c.b = c.b[n:]
	return int64(v)
}

func (c *cursor) varint() int64 {
	v, n := binary.Varint(c.b)
	if n <= 0 || v > maxRaw || v < -maxRaw || c.bad {
		c.bad = true
		return 0
	}
	c.b = c.b[n:]
	return v
}

// frames reads the lists of packs and of frames of a table in the given format.
func (c *cursor) frames(format int) []frame {
	ids := make([]PackID, c.count(len(PackID{})))
	for i := range ids {
		ids[i] = PackID(c.bytes(len(PackID{})))
	}
	frames := make([]frame, c.count(20))
	for i := range frames {
		f := &frames[i]
		if pack := c.index(len(ids)); !c.bad {
			f.Pack = ids[pack]
		}
		f.Offset, f.Length, f.Raw = c.uvarint(maxPack), c.uvarint(maxPack), c.uvarint(maxRaw)
		if f.own = f.Raw; format >= Format {
			f.own = c.uvarint(f.Raw)
		}
		if f.Sum = Sum(c.bytes(len(Sum{}))); format >= FormatLayered {
			f.layer = int(c.uvarint(maxLayer))
		}
	}
	return frames
}

// index is the number of one of n things.
func (c *cursor) index(n int) int {
	if n == 0 {
		c.bad = true
		return 0
	}
	return int(c.uvarint(int64(n - 1)))
}

// count is a number of things of at least size bytes each.
func (c *cursor) count(size int) int { return int(c.uvarint(int64(len(c.b) / size))) }

func (c *cursor) bytes(n int) []byte {
	if n > len(c.b) || c.bad {
		c.bad = true
		return make([]byte, n) // n is a few, or within what was left
	}
	b := c.b[:n]
	c.b = c.b[n:]
	return b
}
