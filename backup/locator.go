package backup

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
)

// A locator describes one partition's rows in a frame, so that a lookup reads only a block that may have its key. It is
// a hint: a frame without one is read whole. FORMAT.md has the layout.
type locator struct {
	// blocks is empty unless the frame is divided.
	blocks []block
	// nonce is that of a divided frame that is encrypted.
	nonce []byte
	runs  []tagRun
}

// block is a part of a frame that can be checked and decompressed by itself. Its offsets count from the frame's start.
type block struct {
	offset, length int64
	rawOffset, raw int64
	sum            Sum
}

// tagRun holds the tags of the rows that one leaf has in one block.
type tagRun struct {
	leaf, block int
	tags        []byte
}

const tagBytes = 2

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// tagOf returns the 16 bits that stand for a key in a locator.
func tagOf(key []byte) uint16 { return uint16(crc32.Checksum(key, castagnoli)) }

func (r tagRun) has(tag uint16) bool {
	for i := 0; i < len(r.tags); i += tagBytes {
		if binary.LittleEndian.Uint16(r.tags[i:]) == tag {
			return true
		}
	}
	return false
}

// add enters the next row of the frame.
func (l *locator) add(leaf, block int, key []byte) {
	if n := len(l.runs); n == 0 || l.runs[n-1].leaf != leaf || l.runs[n-1].block != block {
		l.runs = append(l.runs, tagRun{leaf: leaf, block: block})
	}
	r := &l.runs[len(l.runs)-1]
	r.tags = binary.LittleEndian.AppendUint16(r.tags, tagOf(key))
}

// appendTo encodes the locator with the runs of one leaf, or of all if leaf is negative.
func (l *locator) appendTo(b []byte, leaf int) []byte {
	number := func(v int64) { b = binary.AppendUvarint(b, uint64(v)) }
	number(int64(len(l.blocks)))
	if len(l.blocks) > 0 {
		number(int64(len(l.nonce)))
		b = append(b, l.nonce...)
		number(l.blocks[0].offset)
	}
	for _, k := range l.blocks {
		number(k.length)
		number(k.raw)
		b = append(b, k.sum[:]...)
	}
	for _, r := range l.runs {
		if leaf >= 0 && r.leaf != leaf {
			continue
		}
		number(int64(r.leaf))
		if len(l.blocks) > 0 {
			number(int64(r.block))
		}
		number(int64(len(r.tags) / tagBytes))
		b = append(b, r.tags...)
	}
	return b
}

// parseLocator decodes the locator of frame f. It returns nil if there is none, or if it does not fit that frame.
func parseLocator(b []byte, f Ref) *locator {
	c := &cursor{b: b}
	l := &locator{blocks: make([]block, c.count(2+len(Sum{})))}
	var offset, rawOffset int64
	if len(l.blocks) > 0 {
		l.nonce = c.bytes(c.count(1))
		offset = c.uvarint(f.Length)
	}
	for i := range l.blocks {
		k := &l.blocks[i]
		k.offset, k.length = offset, c.uvarint(f.Length-offset)
		k.rawOffset, k.raw = rawOffset, c.uvarint(f.Raw-rawOffset)
		k.sum = Sum(c.bytes(len(Sum{})))
		offset, rawOffset = offset+k.length, rawOffset+k.raw
	}
	for len(c.b) > 0 && !c.bad {
		r := tagRun{leaf: int(c.uvarint(maxLeaves))}
		if len(l.blocks) > 0 {
			r.block = c.index(len(l.blocks))
		}
		r.tags = c.bytes(tagBytes * c.count(tagBytes))
		l.runs = append(l.runs, r)
	}
	if c.bad || len(l.blocks) > 0 && rawOffset != f.Raw {
		return nil
	}
	return l
}

// storedLocator is where a table finds a frame's locator: in its own header, or in a range of another frame.
type storedLocator struct {
	inline         []byte
	in             *Ref // nil if it is inline
	offset, length int64
}

// locatorRefs returns the frames that hold the locators of frames, each once.
func locatorRefs(frames []frame) (refs []Ref) {
	for _, f := range frames {
		if f.locator != nil && f.locator.in != nil && !slices.Contains(refs, *f.locator.in) {
			refs = append(refs, *f.locator.in)
		}
	}
	return refs
}

// appendLocators encodes the part of a table's header that has an item for each frame that the table lists.
func appendLocators(b []byte, all []*storedLocator) []byte {
	number := func(v int64) { b = binary.AppendUvarint(b, uint64(v)) }
	var refs []Ref
	for _, l := range all {
		if l != nil && l.in != nil && !slices.Contains(refs, *l.in) {
			refs = append(refs, *l.in)
		}
	}
	number(int64(len(refs)))
	for _, r := range refs {
		b = appendRef(append(b, r.Pack[:]...), r)
	}
	number(int64(len(all)))
	for _, l := range all {
		switch {
		case l == nil:
			number(0)
		case l.in == nil:
			number(1)
			number(int64(len(l.inline)))
			b = append(b, l.inline...)
		default:
			number(2 + int64(slices.Index(refs, *l.in)))
			number(l.offset)
			number(l.length)
		}
	}
	return b
}

// locators reads what appendLocators wrote.
func (c *cursor) locators() []*storedLocator {
	refs := make([]Ref, c.count(len(PackID{})))
	for i := range refs {
		refs[i] = c.ref(PackID(c.bytes(len(PackID{}))))
	}
	all := make([]*storedLocator, c.count(1))
	for i := range all {
		switch kind := c.index(2 + len(refs)); kind {
		case 0:
		case 1:
			all[i] = &storedLocator{inline: c.bytes(c.count(1))}
		default:
			l := &storedLocator{in: &refs[kind-2]}
			l.offset = c.uvarint(l.in.Raw)
			l.length = c.uvarint(l.in.Raw - l.offset)
			all[i] = l
		}
	}
	return all
}

// appendRef encodes a reference without its pack.
func appendRef(b []byte, r Ref) []byte {
	for _, v := range []int64{r.Offset, r.Length, r.Raw} {
		b = binary.AppendUvarint(b, uint64(v))
	}
	return append(b, r.Sum[:]...)
}

func (c *cursor) ref(pack PackID) Ref {
	return Ref{pack, c.uvarint(maxPack), c.uvarint(maxPack), c.uvarint(maxRaw), Sum(c.bytes(len(Sum{})))}
}
