package backup

import (
	"context"
	"fmt"
	"unsafe"
)

// Index locates the leaves of one partition of a snapshot. It is safe for concurrent use.
type Index struct {
	manifest *Manifest
	table    *table
}

// OpenIndex reads the table of a partition.
func OpenIndex(ctx context.Context, b *Bucket, m *Manifest, partition int) (*Index, error) {
	b, err := b.reader(m)
	if err != nil {
		return nil, err
	}
	e := m.Entries[partition]
	if e.Unavailable != "" {
		return nil, e.errUnavailable()
	}
	t, err := e.open(ctx, b, m.Leaves)
	if err != nil {
		return nil, err
	}
	if records, _ := t.rows(); records != e.Records {
		return nil, fmt.Errorf("%w: the table has %d records instead of %d", ErrDamaged, records, e.Records)
	}
	return &Index{m, t}, nil
}

// Size is the memory that x takes.
func (x *Index) Size() int64 {
	size := len(x.table.frames) * int(unsafe.Sizeof(frame{}))
	for _, l := range x.table.leaves {
		size += int(unsafe.Sizeof(l)) + len(l.pieces)*int(unsafe.Sizeof(piece{}))
	}
	return int64(size)
}

// LeafCost is the memory that reading a leaf takes.
func (x *Index) LeafCost(leaf int) (bytes int64) {
	for _, p := range x.table.leaves[leaf].pieces {
		f := x.table.frames[p.frame]
		bytes += f.Length + f.Raw
	}
	return bytes
}

// Leaf returns the records of one leaf, as Restore would. They share memory with those of other leaves.
func (x *Index) Leaf(ctx context.Context, b *Bucket, leaf int) (items []Item, err error) {
	if b, err = b.reader(x.manifest); err != nil {
		return nil, err
	}
	_, err = x.table.only([]int{leaf}).read(ctx, b, keySet{}, func(r row) {
		if !r.removed && !r.superseded {
			items = append(items, r.Item)
		}
	}, func() error { return nil }, nil)
	if err != nil {
		return nil, err
	}
	if want := x.table.leaves[leaf].records; int64(len(items)) != want {
		return nil, fmt.Errorf("%w: leaf %d has %d records instead of %d", ErrDamaged, leaf, len(items), want)
	}
	return items, nil
}
