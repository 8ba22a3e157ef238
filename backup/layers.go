package backup

import (
	"context"
	"maps"
	"math"
	"slices"
	"sort"
)

// maxLayers bounds the layers of a partition, and with that the requests of a restore.
const maxLayers = 16

// bounds returns how many layers a partition may have, and how many stored bytes for each live one. They vary with
// the partition, so that a steady rate of change does not make one snapshot rewrite all of them. An urgent snapshot
// postpones such work until they are exceeded twofold.
func (t *snapshotRun) bounds(p int) (layers int, amplification float64) {
	layers, amplification = maxLayers-p%7, 2-float64(p%32)/128
	if t.o.Urgent || t.begin.Urgent {
		return 2 * layers, 2 * amplification
	}
	return layers, amplification
}

// noMerge is a layer above all others.
const noMerge = math.MaxInt

// mergeFrom returns the oldest of the layers that are merged into the next one, and their size. It takes the newest
// three, and older ones while they are no larger than all before them, so a change is rarely rewritten twice.
func mergeFrom(sizes map[int]int64, limit int) (from int, size int64) {
	from = noMerge
	if len(sizes) < limit {
		return from, 0
	}
	layers := slices.Sorted(maps.Keys(sizes))
	for i, layer := range slices.Backward(layers) {
		if len(layers)-i > 3 && i+1 < limit && sizes[layer] > size {
			break
		}
		from, size = layer, size+sizes[layer]
	}
	return from, size
}

// layerSizes returns the bytes in use of each layer.
func (t *table) layerSizes() map[int]int64 {
	sizes := map[int]int64{}
	for i, used := range t.used() {
		if used > 0 {
			sizes[t.frames[i].layer] += used
		}
	}
	return sizes
}

// addLayer builds a partition from the parent's table and a new layer with the records that have changed. It returns
// the number of changed leaves, or ok=false, with b untouched, if the partition should be written whole instead.
func (t *snapshotRun) addLayer(
	ctx context.Context, b *built, e Entry, tables opened, sums []uint64,
) (changed int, ok bool, err error) {
	old, h := tables.last(), tables[len(tables)-1].header
	layers, amplification := t.bounds(e.Partition)
	live, stored := old.liveBytes(), int64(0)
	for _, f := range old.frames {
		stored += f.own
	}
	if float64(stored) > amplification*float64(live) {
		return 0, false, nil
	}
	next := table{layered: true, frames: slices.Clone(old.frames), leaves: slices.Clone(old.leaves)}
	next.inherited = e.Inherited
	bySums := t.sumsComparable(e.Partition)
	var differing, damaged, emptied []int
	for i := range next.leaves {
		l := &next.leaves[i]
		l.sum, l.pieces = l.sum-h.bias(i, *l), slices.Clone(l.pieces)
		unusable := func(p piece) bool { return !t.reusableFrame(ctx, e, old.frames[p.frame]) }
		switch {
		case sums[i] == 0 && l.records > 0:
			emptied = append(emptied, i)
		case slices.ContainsFunc(l.pieces, unusable):
			damaged = append(damaged, i)
		case l.sum != sums[i], !bySums && l.records > 0:
			differing = append(differing, i)
		}
	}
	for _, table := range tables {
		if !t.reusable(ctx, table.pack) {
			tables = nil
		}
	}
	if changed = len(differing) + len(damaged) + len(emptied); changed == 0 && tables != nil {
		b.keep(e, old, h)
		return 0, true, nil
	}
	sizes := old.layerSizes()
	from, merged := mergeFrom(sizes, layers)
	if len(sizes) == 0 || live == 0 || merged > live/2 {
		return 0, false, nil
	}
	b.table, b.old, b.layer = next, tables, max(e.Inherited, slices.Max(slices.Collect(maps.Keys(sizes)))+1)
	copy(b.others, h.others)
	u := t.newUpdate(b)
	if from != noMerge {
		u.written = keySet{}
	}
	for _, l := range slices.Concat(damaged, emptied) {
		u.forget(l)
	}
	unknown := differing
	if bySums {
		unknown, err = u.fromIndex(ctx, differing)
	}
	if err == nil {
		err = u.fromScan(ctx, append(unknown, damaged...))
	}
	if err == nil {
		err = u.finish(ctx, from)
	}
	if err != nil {
		return 0, false, err
	}
	b.dropUnusedFrames()
	for _, id := range packsWithLocators(b.table.frames[:len(b.table.frames)-len(b.frames)]) {
		b.entry.Packs = append(b.entry.Packs, e.pack(id))
	}
	if b.table.hasInherited() {
		b.entry.Inherited = e.Inherited
	}
	b.entry.Layers = max(1, len(b.table.layerSizes()))
	return changed, true, nil
}

// finish drops the old rows of leaves whose records were all replaced, copies the layers from the given one on into
// the new layer, and writes what is left of it.
func (u *update) finish(ctx context.Context, from int) error {
	t := &u.b.table
	merged := &table{frames: t.frames, inherited: t.inherited, leaves: make([]leaf, len(t.leaves))}
	for i := range t.leaves {
		l := &t.leaves[i]
		layer := func(n int) int { // the first piece in layer n or above
			return sort.Search(len(l.pieces), func(k int) bool { return t.frames[l.pieces[k].frame].layer >= n })
		}
		first := layer(u.b.layer)
		if u.inherited[i] == 0 {
			l.pieces, l.stale, l.staleBytes = l.pieces[first:], u.added[i]-l.records, u.removals[i]
		} else if at := layer(from); at < first {
			merged.leaves[i].pieces = slices.Clone(l.pieces[at:first])
			l.pieces = slices.Delete(l.pieces, at, first)
		}
	}
	u.prepareRead(ctx, u.b.entry.Partition, merged)
	_, err := merged.read(ctx, u.o.Bucket, u.written, func(r row) {
		if l := &t.leaves[r.leaf]; r.superseded {
			l.stale, l.staleBytes = l.stale-1, max(0, l.staleBytes-int64(r.size))
		} else {
			u.hold(r.leaf, r.Key, r.Value, r.removed)
		}
	}, func() error { return u.spill(ctx, u.b) }, nil)
	if err != nil {
		return err
	}
	return u.endPartition(ctx, u.b)
}

// dropUnusedFrames removes the parent's frames that no leaf refers to.
func (b *built) dropUnusedFrames() {
	t := &b.table
	numbers, inherited := make([]int, len(t.frames)), len(t.frames)-len(b.frames)
	var frames []frame
	for i, used := range t.used() {
		if used > 0 || i >= inherited {
			numbers[i], frames = len(frames), append(frames, t.frames[i])
		}
	}
	for _, l := range t.leaves {
		for k := range l.pieces {
			l.pieces[k].frame = numbers[l.pieces[k].frame]
		}
	}
	t.frames = frames
}
