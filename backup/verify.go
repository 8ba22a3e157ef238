package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"gocloud.dev/blob"
)

// Fault is something that is not as it should be.
type Fault struct {
	Object    string // its name in the bucket; empty: Err has it
	Partition int    // that is affected
	Err       error
}

func (f Fault) String() string {
	if f.Object == "" {
		return fmt.Sprintf("partition %d: %v", f.Partition, f.Err)
	}
	return fmt.Sprintf("partition %d: %s: %v", f.Partition, f.Object, f.Err)
}

// unread reports whether err says nothing about what the bucket holds, but that it could not be asked.
func unread(err error) bool {
	return err != nil && !missing(err) && !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrKey)
}

// Lost returns the packs of m that the bucket no longer has. Neither m nor a snapshot that reuses them can be restored
// in full.
func Lost(ctx context.Context, b *Bucket, m *Manifest) (map[PackID]bool, error) {
	there, err := packSizes(ctx, b, m)
	lost := map[PackID]bool{}
	for id := range m.Packs() {
		if _, ok := there[id]; !ok {
			lost[id] = true
		}
	}
	return lost, err
}

// packSizes are the packs of m that the bucket has, with their sizes. It looks at no pack, and so takes one request for each thousand.
func packSizes(ctx context.Context, b *Bucket, m *Manifest) (map[PackID]int64, error) {
	named := m.Packs()
	there := make(map[PackID]int64, len(named))
	err := list(ctx, b, packsDir, false, func(o *blob.ListObject) error {
		id, ok := packOf(o.Key)
		if _, needed := named[id]; ok && needed {
			there[id] = o.Size
		}
		return nil
	})
	return there, err
}

// Verify checks a snapshot: its tables, and that all packs are there with their sizes. It reads those marked as
// damaged. With data, it reads and checks
// every pack, and takes every record out of it, some packs at a time. A bucket that does not answer is an error, not a fault. progress may be nil; it hears of packs that were dealt with, one call at a time.
func Verify(ctx context.Context, b *Bucket, m *Manifest, data bool, progress func(done, of int)) (faults []Fault, err error) {
	if b, err = b.reader(m); err != nil {
		return nil, err
	}
	tables, all := make([]*table, len(m.Entries)), fetchTables(ctx, b, m.Entries)
	if ctx.Err() != nil {
		return faults, ctx.Err()
	}
	packs := map[PackID][]int{} // partitions
	sizes := map[PackID]int64{}
	for p, e := range m.Entries {
		o, bad, err := e.decode(b, all[p], m.Leaves)
		if unread(err) {
			return faults, err
		}
		if all[p] = nil; e.Unavailable != "" {
			faults = append(faults, Fault{manifestKey(m.Snapshot), p, e.errUnavailable()})
		} else if err != nil {
			faults = append(faults, Fault{packKey(bad), p, err})
		} else {
			tables[p] = o.last()
		}
		for _, pack := range e.Packs {
			packs[pack.ID], sizes[pack.ID] = append(packs[pack.ID], p), pack.Size
		}
	}
	ids := slices.SortedFunc(maps.Keys(packs), func(a, b PackID) int { return slices.Compare(a[:], b[:]) })
	var lock sync.Mutex // of faults, records and done
	records, done := make([]int64, len(m.Entries)), 0
	fault := func(id PackID, p int, err error) {
		lock.Lock()
		defer lock.Unlock()
		faults = append(faults, Fault{packKey(id), p, err})
	}
	read := func(ctx context.Context, id PackID) error {
		content, err := get(ctx, b, packKey(id))
		if err != nil {
			return err
		}
		var last lastFrame
		for _, p := range packs[id] {
			n, err := tables[p].count(b, id, content, &last)
			if err != nil {
				fault(id, p, err)
			}
			lock.Lock()
			records[p] += n
			lock.Unlock()
		}
		if sha256.Sum256(content) != id {
			return errPackChecksum
		}
		return nil
	}
	var there map[PackID]int64
	var marked map[PackID]bool
	if !data {
		if marked, err = markedDamaged(ctx, b); err != nil {
			return faults, err
		}
		if there, err = packSizes(ctx, b, m); err != nil {
			return faults, err
		}
	}
	look := func(ctx context.Context, id PackID) error {
		size, ok := there[id]
		if !ok { // its error says more than that it was not listed
			attributes, err := stat(ctx, b, packKey(id))
			if err != nil {
				return err
			}
			size = attributes.Size
		}
		if size != sizes[id] {
			return fmt.Errorf("%w: %d bytes instead of %d", ErrDamaged, size, sizes[id])
		}
		return nil
	}
	err = sideBySide(ctx, len(ids), func(ctx context.Context, i int) error {
		check := look
		if data || marked[ids[i]] {
			check = read
		}
		err := check(ctx, ids[i])
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case unread(err):
			return fmt.Errorf("backup: pack %s: %w", ids[i], err)
		case err != nil:
			for _, p := range packs[ids[i]] {
				fault(ids[i], p, err)
			}
		}
		lock.Lock()
		defer lock.Unlock()
		if done++; progress != nil {
			progress(done, len(ids))
		}
		return nil
	})
	if err != nil {
		return faults, err
	}
	for p, e := range m.Entries {
		affected := slices.ContainsFunc(faults, func(f Fault) bool { return f.Partition == p })
		if !data || affected {
			continue
		}
		live, stored := tables[p].rows()
		if n := records[p] - (stored - live); n != e.Records || live != e.Records {
			faults = append(faults, Fault{manifestKey(m.Snapshot), p,
				fmt.Errorf("%w: %d records instead of %d", ErrDamaged, n, e.Records)})
		}
	}
	slices.SortStableFunc(faults, func(a, b Fault) int {
		return cmp.Or(strings.Compare(a.Object, b.Object), cmp.Compare(a.Partition, b.Partition))
	})
	return faults, nil
}

// lastFrame is the frame of a pack that was opened last: the partition that comes next may have a part of it.
type lastFrame struct {
	Ref
	raw []byte
}

// count counts the records that lie in a pack.
func (t *table) count(b *Bucket, id PackID, content []byte, last *lastFrame) (n int64, err error) {
	if t == nil {
		return 0, nil
	}
	raws := map[int][]byte{}
	for i, f := range t.frames {
		if f.Pack != id {
			continue
		}
		if f.Offset+f.Length > int64(len(content)) {
			return n, fmt.Errorf("%w: it is too short", ErrDamaged)
		}
		if last.Ref != f.Ref {
			raw, _, err := b.open(f.Ref, content[f.Offset:f.Offset+f.Length])
			if err != nil {
				return n, err
			}
			*last = lastFrame{f.Ref, raw}
		}
		raws[i] = last.raw
	}
	for _, l := range t.leaves {
		for _, p := range l.pieces {
			raw, ok := raws[p.frame]
			if !ok {
				continue
			}
			for rest := raw[p.offset : p.offset+p.length]; len(rest) > 0; n++ {
				if _, _, rest, ok = NextRecord(rest); !ok {
					return n, fmt.Errorf("%w record in the frame at %d", ErrDamaged, t.frames[p.frame].Offset)
				}
			}
		}
	}
	return n, nil
}
