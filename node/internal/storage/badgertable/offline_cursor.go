package badgertable

import (
	"bytes"
	"cmp"
)

// offlineRow is one version of a key. Its slices are valid until its source moves.
type offlineRow struct {
	key, value     []byte
	version        uint64
	meta, userMeta byte
	file           string
}

// compare orders rows by key, and the newest version first.
func (r *offlineRow) compare(other *offlineRow) int {
	return cmp.Or(bytes.Compare(r.key, other.key), cmp.Compare(other.version, r.version))
}

// rowSource is a sorted sequence of rows. It reports what it has to skip to its Cursor.
type rowSource interface {
	// seek moves to a place at or before the first row of a key.
	seek(key []byte)
	// next returns nil at the end, and may do so from the end of the cursor's range on.
	next() *offlineRow
}

// Cursor iterates over the newest readable version of each key of an Offline.
type Cursor struct {
	table   *Offline
	sources []rowSource
	heads   []*offlineRow // of each source
	row     *offlineRow
	key, to []byte

	damage         error
	damagedVersion uint64 // no skipped row is newer
}

// NewCursor returns a cursor that awaits a Seek. It keeps its last blocks, so ascending seeks are cheap.
func (o *Offline) NewCursor() *Cursor {
	c := &Cursor{table: o}
	for _, run := range o.runs {
		c.sources = append(c.sources, &runSource{cursor: c, files: run})
	}
	for _, log := range o.logs {
		c.sources = append(c.sources, &memLogSource{cursor: c, log: log})
	}
	c.heads = make([]*offlineRow, len(c.sources))
	return c
}

// Seek moves to the first row with from ≤ key < to. A nil to is no limit.
func (c *Cursor) Seek(from, to []byte) {
	c.to, c.damage, c.damagedVersion = to, nil, 0
	for i, s := range c.sources {
		s.seek(from)
		c.heads[i] = s.next()
		for c.heads[i] != nil && bytes.Compare(c.heads[i].key, from) < 0 {
			c.heads[i] = s.next()
		}
	}
	c.key = c.key[:0]
	c.Next()
}

// Next moves to the next key that is not deleted.
func (c *Cursor) Next() {
	for {
		c.row = nil
		for i, s := range c.sources {
			for c.heads[i] != nil && bytes.Equal(c.heads[i].key, c.key) {
				c.heads[i] = s.next()
			}
			if head := c.heads[i]; head != nil && (c.row == nil || head.compare(c.row) < 0) {
				c.row = head
			}
		}
		if c.row == nil || c.beyond(c.row.key) {
			c.row = nil
			return
		}
		c.key = append(c.key[:0], c.row.key...)
		if c.row.meta&badgerDeleted == 0 {
			return
		}
	}
}

func (c *Cursor) beyond(key []byte) bool { return c.to != nil && bytes.Compare(key, c.to) >= 0 }

// Key returns the current key, or nil at the end. It is valid until the cursor moves.
func (c *Cursor) Key() []byte {
	if c.row == nil {
		return nil
	}
	return c.key
}

// File returns the name of the file that holds the current row.
func (c *Cursor) File() string { return c.row.file }

// AppendValue appends the current value to dst.
func (c *Cursor) AppendValue(dst []byte) ([]byte, error) {
	if c.row.userMeta&metaPieces != 0 {
		return c.table.joinPieces(dst, bytes.Clone(c.key), c.row.value)
	}
	return append(dst, c.row.value...), nil
}

// Damage returns the first damage that the cursor has skipped since Seek, or nil. Rows may then be missing, and older
// or deleted ones may have taken their place.
func (c *Cursor) Damage() error { return c.damage }

func (c *Cursor) skipped(err error, newest uint64) {
	if IsEnvironment(err) {
		c.table.failure = err
	}
	c.damage, c.damagedVersion = cmp.Or(c.damage, err), max(c.damagedVersion, newest)
}
