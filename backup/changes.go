package backup

import (
	"context"
	"errors"
	"fmt"
)

// NoChangeIndex implements Source.Changes for a source that cannot name its changes. Its leaves are scanned instead.
type NoChangeIndex struct{}

// Changes returns all leaves as unknown.
func (NoChangeIndex) Changes(
	_ context.Context, _ int, since []LeafSum, _ func(Change) error, _ func() error,
) (unknown []int, err error) {
	for _, s := range since {
		unknown = append(unknown, s.Leaf)
	}
	return unknown, nil
}

// LeafSum identifies an earlier state of a leaf.
type LeafSum struct {
	Leaf int
	Sum  uint64
}

// Change is the current state of a key, and what the key held in the earlier state of its leaf.
type Change struct {
	Record
	Removed  bool // the key no longer exists; Value and Sum are unset
	Previous Previous
}

// Previous describes the record that a Change replaces. The zero value means that there was none.
type Previous struct {
	Exists bool
	User   bool   // see Options.IsUserRecord
	Sum    uint64 // see Record.Sum
	Size   int    // of key and value; an estimate is enough
}

// update writes one layer of a partition.
type update struct {
	*snapshotRun
	b *built
	// inherited counts, for each leaf, the parent's records that are still current.
	inherited []int64
	added     []int64 // rows of each leaf in the new layer
	removals  []int64 // bytes of the removal markers among them
	written   keySet  // keys of the new layer; nil unless older layers are merged into it
}

func (t *snapshotRun) newUpdate(b *built) *update {
	n := len(b.table.leaves)
	u := &update{snapshotRun: t, b: b, inherited: make([]int64, n), added: make([]int64, n), removals: make([]int64, n)}
	for i, l := range b.table.leaves {
		u.inherited[i] = l.records
	}
	t.held.reset() // a partition that failed may have left some
	return u
}

// apply adds a change to the new layer.
func (u *update) apply(c Change) error {
	if len(c.Key) == 0 {
		return errors.New("the source returned a record without a key")
	}
	l := &u.b.table.leaves[c.Leaf]
	others := int64(0)
	if was := c.Previous; was.Exists {
		u.inherited[c.Leaf]--
		l.sum, l.records = l.sum-was.Sum, l.records-1
		l.stale, l.staleBytes = l.stale+1, l.staleBytes+int64(was.Size)
		if !was.User {
			others--
		}
	}
	if c.Removed {
		size := int64(u.hold(c.Leaf, c.Key, nil, true))
		l.stale, l.staleBytes = l.stale+1, l.staleBytes+size
		u.removals[c.Leaf] += size
	} else {
		u.hold(c.Leaf, c.Key, c.Value, false)
		l.sum, l.records = l.sum+c.Sum, l.records+1
		if !u.isUser(c.Key, c.Value) {
			others++
		}
	}
	if u.added[c.Leaf]++; u.b.others != nil {
		u.b.others[c.Leaf] += others
	}
	if u.written != nil {
		u.written.add(c.Key)
	}
	return nil
}

// hold queues a row and returns its size. A removal is stored as the value of the empty key.
func (u *update) hold(leaf int, key, value []byte, removed bool) int {
	if removed {
		key, value = nil, key
	}
	before := len(u.held.raw)
	u.held.add(Record{Key: key, Value: value, Leaf: leaf})
	return len(u.held.raw) - before
}

func (u *update) isUser(key, value []byte) bool {
	return u.o.IsUserRecord == nil || u.o.IsUserRecord(key, value)
}

// fromIndex applies the changes that the source can name, and returns the leaves for which it cannot.
func (u *update) fromIndex(ctx context.Context, leaves []int) (unknown []int, err error) {
	if len(leaves) == 0 {
		return leaves, nil
	}
	since, wanted := make([]LeafSum, len(leaves)), newLeafSet(leaves, u.o.Leaves)
	for i, l := range leaves {
		since[i] = LeafSum{l, u.b.table.leaves[l].sum}
	}
	return u.o.Source.Changes(ctx, u.b.entry.Partition, since, func(c Change) error {
		if err := wanted.check(c.Leaf); err != nil {
			return err
		}
		u.scanned(ctx, c.Record)
		if was := c.Previous; was.Exists != c.Removed && was.Sum == c.Sum {
			return nil // it is as it was
		}
		return u.apply(c)
	}, func() error { return u.spill(ctx, u.b) })
}

// maxCompared bounds the parent's records that fromScan remembers at once, and with that its memory (about 32 MiB).
const maxCompared = 1 << 18

// fromScan finds the changes of leaves by comparing their records with the parent's.
func (u *update) fromScan(ctx context.Context, leaves []int) error {
	if len(leaves) > 0 {
		u.done.Scanned++
	}
	for _, l := range leaves {
		// A single record is either replaced, or cheaper to upload than to download. An origin's is rarely replaced.
		if u.inherited[l] == 0 || u.inherited[l] == 1 && !u.fromOrigin {
			u.forget(l)
		}
	}
	for len(leaves) > 0 {
		n, records := 1, u.inherited[leaves[0]]
		for ; n < len(leaves) && records+u.inherited[leaves[n]] <= maxCompared; n++ {
			records += u.inherited[leaves[n]]
		}
		if err := u.compare(ctx, leaves[:n]); err != nil {
			return err
		}
		leaves = leaves[n:]
	}
	return nil
}

// forget drops what a leaf has inherited, so that it is written whole.
func (u *update) forget(l int) {
	u.b.table.leaves[l], u.inherited[l] = leaf{}, 0
	if u.b.others != nil {
		u.b.others[l] = 0
	}
}

// compared is what is remembered of a record of the parent.
type compared struct {
	value      fingerprint
	leaf, size int32
	user       bool
}

func (c compared) previous() Previous { return Previous{Exists: true, User: c.user, Size: int(c.size)} }

func (u *update) compare(ctx context.Context, leaves []int) error {
	old, err := u.download(ctx, leaves)
	if err != nil {
		return err
	}
	for _, l := range leaves {
		u.b.table.leaves[l].sum = 0 // the scan adds up all records again
	}
	wanted, pause := newLeafSet(leaves, u.o.Leaves), func() error { return u.spill(ctx, u.b) }
	err = u.o.Source.Records(ctx, u.b.entry.Partition, leaves, func(r Record) error {
		if err := wanted.check(r.Leaf); err != nil {
			return err
		}
		u.scanned(ctx, r)
		was, found := old[string(r.Key)]
		if !found {
			return u.apply(Change{Record: r})
		}
		if delete(old, string(r.Key)); was.value != fingerprintOf(r.Value) {
			return u.apply(Change{Record: r, Previous: was.previous()})
		}
		u.b.table.leaves[r.Leaf].sum += r.Sum
		return nil
	}, pause)
	if err != nil {
		return err
	}
	for key, was := range old {
		removal := Change{Record{Key: []byte(key), Leaf: int(was.leaf)}, true, was.previous()}
		if err := errors.Join(u.apply(removal), pause()); err != nil {
			return err
		}
	}
	return nil
}

// download reads the parent's records of leaves. If the download limit does not allow it, they are written whole.
func (u *update) download(ctx context.Context, leaves []int) (map[string]compared, error) {
	parent := u.b.table.only(leaves)
	size := lengthOf(parent.usedRefs())
	if size > u.downloadable {
		for _, l := range leaves {
			u.forget(l)
		}
		return nil, nil
	}
	u.downloadable -= size
	u.prepareRead(ctx, u.b.entry.Partition, parent)
	old := map[string]compared{}
	_, err := parent.read(ctx, u.o.Bucket, keySet{}, func(r row) {
		if u.charge(ctx, r.size/scrubDiscount); !r.removed && !r.superseded {
			old[string(r.Key)] = compared{fingerprintOf(r.Value), int32(r.leaf), int32(r.size), u.isUser(r.Key, r.Value)}
		}
	}, ctx.Err, nil)
	return old, err
}

// leafSet holds the leaves that were requested from a source.
type leafSet []bool

func newLeafSet(leaves []int, of int) leafSet {
	s := make(leafSet, of)
	for _, l := range leaves {
		s[l] = true
	}
	return s
}

func (s leafSet) check(leaf int) error {
	if leaf < 0 || leaf >= len(s) || !s[leaf] {
		return fmt.Errorf("the source returned a record of leaf %d, which was not requested", leaf)
	}
	return nil
}
