package backup

import (
	"encoding/binary"
	"slices"
)

// This file has what only the snapshots of earlier releases need. Two other cases are branches of the ordinary readers:
// an unsigned manifest in Bucket.reader, and frames without locators in Lookup.Whole.

// decodeTable1 reads a table of format 1.
func decodeTable1(b []byte, leaves int) (*table, error) {
	c := &cursor{b: b}
	t := &table{frames: c.frames(1)}
	t.leaves = make([]leaf, c.count(10))
	for i := range t.leaves {
		l := &t.leaves[i]
		l.sum, l.records = binary.LittleEndian.Uint64(c.bytes(8)), c.uvarint(maxRecords)
		l.pieces = make([]piece, c.count(3))
		for k := range l.pieces {
			l.pieces[k] = piece{c.index(len(t.frames)), int(c.uvarint(maxRaw)), int(c.uvarint(maxRaw))}
		}
	}
	return t.check(c, leaves)
}

// kept drops the locators whose pack the entry does not name. An earlier release has then continued the table, and a
// prune may have removed that pack.
func (e Entry) kept(locators []*storedLocator) []*storedLocator {
	for i, l := range locators {
		if l != nil && l.in != nil && !slices.ContainsFunc(e.Packs, func(p Pack) bool { return p.ID == l.in.Pack }) {
			locators[i] = nil
		}
	}
	return locators
}
