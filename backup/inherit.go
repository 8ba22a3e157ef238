package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
)

// goneFrames tells which frames are not taken over, given how much of each is in use. Where that is less than half of what the partition had there, what it holds is written
// anew: else old frames stay for the sake of their last leaf. And where there are many, the smallest are: each snapshot adds one for its few
// changes, and who restores reads them all.
func goneFrames(frames []frame, used []int64) (gone []bool) {
	gone = make([]bool, len(frames))
	var kept []int
	var bytes int64
	for i, f := range frames {
		if gone[i] = used[i] < f.own/2 || used[i] == 0; !gone[i] {
			kept = append(kept, i)
			bytes += used[i]
		}
	}
	most := fewFrames + 2*int(bytes/leafFrameSize)
	if len(kept) <= most {
		return gone
	}
	slices.SortFunc(kept, func(i, j int) int { return cmp.Compare(used[i], used[j]) })
	for _, i := range kept[:len(kept)-most/2] {
		gone[i] = true
	}
	return gone
}

// fewFrames is how many a small partition may have.
const fewFrames = 16

// inherit builds a partition from its parent and what has changed since. It returns the number of changed leaves.
func (t *snapshotRun) inherit(ctx context.Context, b *built, sums []uint64) (changed int, err error) {
	rewrite := func(leaves []int) (int, error) { return len(leaves), t.gather(ctx, b, leaves) }
	whole := func() (int, error) {
		var leaves []int
		for i, sum := range sums {
			if sum != 0 {
				leaves = append(leaves, i)
			}
		}
		return rewrite(leaves)
	}
	e, ok := t.parent[b.entry.Partition]
	if !ok {
		return whole()
	}
	t.current = e.Partition
	tables, err := t.old(ctx, b.entry.Partition)
	if err != nil {
		t.o.Logger.Warn("cannot read a table of the previous snapshot; uploading the whole partition",
			"partition", b.entry.Partition, "error", err)
		return whole()
	}
	h := &tables[len(tables)-1].header
	recounted := b.others != nil && len(h.others) != len(sums)
	e.Inherited = t.inheritedLayers(e, tables.last())
	switch layered := tables.last().layered || t.fromOrigin || e.Inherited > 0; {
	case t.strict != h.signedOnly, recounted && layered:
		return whole() // the cluster was upgraded or downgraded since
	case recounted:
		if sums, h.others, err = t.recount(ctx, e.Partition, sums); err != nil {
			return whole() // if the source keeps failing, gather reports it
		}
	case layered || t.o.Layered != nil && t.o.Layered():
		if changed, ok, err = t.addLayer(ctx, b, e, tables, sums); ok || err != nil {
			return changed, err
		}
		return whole()
	}
	return rewrite(t.inheritLeaves(ctx, b, e, tables, sums, recounted))
}

// reusableFrame reports whether a frame of the parent's entry, and its locator, may be reused.
func (t *snapshotRun) reusableFrame(ctx context.Context, e Entry, f frame) bool {
	inPack := f.locator != nil && f.locator.in != nil
	return t.reusable(ctx, e.pack(f.Pack)) && (!inPack || t.reusable(ctx, e.pack(f.locator.in.Pack)))
}

// keep makes b the parent's entry.
func (b *built) keep(e Entry, old *table, h header) {
	b.table, b.entry, b.kept = *old, e, true
	b.entry.Uploaded = 0
	copy(b.others, h.others)
}

// inheritLeaves takes over the leaves that have not changed and lie in frames that stay, and returns the others.
func (t *snapshotRun) inheritLeaves(
	ctx context.Context, b *built, e Entry, tables opened, sums []uint64, recounted bool,
) (changed []int) {
	old, h := tables.last(), tables[len(tables)-1].header
	used := make([]int64, len(old.frames))
	same := !recounted
	for i, l := range old.leaves {
		if l.sum-h.bias(i, l) != sums[i] {
			same = false
			continue
		}
		for _, piece := range l.pieces {
			used[piece.frame] += int64(piece.length)
		}
	}
	b.old = tables
	for _, table := range tables {
		if !t.reusable(ctx, table.pack) {
			b.old, same = nil, false
		}
	}
	gone := goneFrames(old.frames, used)
	for i, f := range old.frames {
		gone[i] = gone[i] || !t.reusableFrame(ctx, e, f)
	}
	if same && !slices.Contains(gone, true) {
		b.keep(e, old, h)
		return nil
	}
	for i, l := range old.leaves {
		thin := slices.ContainsFunc(l.pieces, func(p piece) bool { return gone[p.frame] })
		switch {
		case sums[i] == 0:
			continue // empty
		case l.sum-h.bias(i, l) != sums[i] || thin:
			changed = append(changed, i)
			continue
		}
		l.sum = sums[i]
		b.table.leaves[i] = l
		if b.others != nil {
			b.others[i] = h.others[i]
		}
	}
	b.table.frames = old.frames
	b.table.compact()
	for _, id := range b.table.packs() {
		b.entry.Packs = append(b.entry.Packs, e.pack(id))
	}
	return changed
}

// recount scans a partition whose parent table has no counts, which avoids uploading it again. It returns the sums
// of the records that it counted, so a count is only ever attached to an identical leaf. On error it returns before.
func (t *snapshotRun) recount(ctx context.Context, p int, before []uint64) (sums []uint64, others []int64, err error) {
	sums, others = make([]uint64, len(before)), make([]int64, len(before))
	leaves := make([]int, len(before))
	for i := range leaves {
		leaves[i] = i
	}
	err = t.o.Source.Records(ctx, p, leaves, func(r Record) error {
		if r.Leaf < 0 || r.Leaf >= len(sums) {
			return fmt.Errorf("the source returned a record of unknown leaf %d", r.Leaf)
		}
		sums[r.Leaf] += r.Sum
		if !t.o.IsUserRecord(r.Key, r.Value) {
			others[r.Leaf]++
		}
		t.scanned(ctx, r)
		return nil
	}, ctx.Err)
	if err != nil {
		return before, nil, err
	}
	return sums, others, nil
}

// pack is one of those that the tables or their frames lie in.
func (e Entry) pack(id PackID) Pack {
	i := slices.IndexFunc(e.Packs, func(p Pack) bool { return p.ID == id })
	if i < 0 {
		return Pack{ID: id} // by a manifest that names too little: verify tells of it
	}
	return e.Packs[i]
}
