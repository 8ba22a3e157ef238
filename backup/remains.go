package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
)

// IsDamage reports whether err says that an object is missing or corrupt, not that the bucket could not be asked.
func IsDamage(err error) bool { return err != nil && (missing(err) || errors.Is(err, ErrDamaged)) }

// Outline describes the records of a leaf or a partition as they were written.
type Outline struct {
	// Sum adds up Record.Sum.
	Sum     uint64
	Records int64
	// UserRecords is -1 if the writer did not count them.
	UserRecords int64
	// Damaged is true if some of the records cannot be read.
	Damaged bool
}

// Remains is the state of a partition that may be damaged.
type Remains struct {
	// Outlines has one element for each leaf, or one for the whole partition if its table is unreadable. It is empty
	// if the snapshot has no description of the partition.
	Outlines []Outline
	// Err is the first damage, or nil.
	Err error
}

// ReadRemains visits every record of a partition that can still be read. A certain record is the snapshot's state of
// its key. Any other lies below a damaged frame, which may have replaced or removed it. Damage is not an error.
func ReadRemains(
	ctx context.Context, b *Bucket, m *Manifest, partition int, visit func(item Item, certain bool) error,
) (r Remains, err error) {
	if b, err = b.reader(m); err != nil {
		return r, err
	}
	e := m.Entries[partition]
	if e.Unavailable != "" {
		return Remains{Err: e.errUnavailable()}, nil
	}
	tables, _, err := e.decode(b, fetchTables(ctx, b, []Entry{e})[0], m.Leaves)
	if err = cmp.Or(ctx.Err(), err); IsDamage(err) {
		if r.Err = err; e.Sum != 0 || e.Records == 0 {
			r.Outlines = []Outline{{e.Sum, e.Records, *cmp.Or(e.UserRecords, new(int64(-1))), true}}
		}
		return r, nil
	} else if err != nil {
		return r, err
	}
	t, h := tables.last(), tables[len(tables)-1].header
	for i, l := range t.leaves {
		o := Outline{Sum: l.sum - h.bias(i, l), Records: l.records, UserRecords: -1}
		if len(h.others) == len(t.leaves) {
			o.UserRecords = l.records - h.others[i]
		}
		r.Outlines = append(r.Outlines, o)
	}
	var refused error
	var records int64
	_, err = t.read(ctx, b, keySet{}, func(row row) {
		if !row.removed && !row.superseded && refused == nil {
			records++
			refused = visit(row.Item, !r.Outlines[row.leaf].Damaged)
		}
	}, func() error { return refused }, func(leaf int, err error) {
		r.Outlines[leaf].Damaged, r.Err = true, cmp.Or(r.Err, err)
	})
	if err == nil && r.Err == nil && records != e.Records {
		r = Remains{Err: fmt.Errorf("%w: %d records instead of %d", ErrDamaged, records, e.Records)}
	}
	return r, err
}
