package backup

import (
	"cmp"
	"context"
	"maps"
	"slices"
)

const (
	// tablesAhead bounds the partitions whose tables are fetched together.
	tablesAhead = 256
	// aheadGap is the most partitions between two downloads from the parent that count as consecutive.
	aheadGap = 8
	// aheadWaste is about what a bucket delivers in the time of one request, and so worth reading to avoid one.
	aheadWaste = 1 << 20
)

// readAhead holds what a snapshot has read of its parent for the next partitions.
type readAhead struct {
	tables map[int]stored // by partition
	frames prefetched
	// partitions is how many further ones the next download includes. It grows while partitions need downloads.
	partitions int
	idle       int // partitions since the last download
}

// upcoming returns the parent's entries for p and the partitions that this node is to upload next.
func (t *snapshotRun) upcoming(p int) (entries []Entry) {
	for next := p; next < t.o.Partitions && len(entries) < tablesAhead; next++ {
		if e, ok := t.parent[next]; ok && (next == p || t.due(next)) {
			entries = append(entries, e)
		}
	}
	return entries
}

// old returns the tables of p in the parent, which has an entry for it.
func (t *snapshotRun) old(ctx context.Context, p int) (opened, error) {
	a := &t.ahead
	if a.idle++; a.idle > aheadGap {
		a.frames, a.partitions = nil, 0
	}
	if _, ok := a.tables[p]; !ok {
		entries := t.upcoming(p)
		entries = entries[:batches(entries, tablesAhead, fetchSize, Entry.tableBytes)[0][1]]
		a.tables = map[int]stored{}
		for i, s := range fetchTables(ctx, t.o.Bucket, entries) {
			if i == 0 || !s.unread() { // a later request may succeed
				a.tables[entries[i].Partition] = s
			}
		}
	}
	s := a.tables[p]
	delete(a.tables, p)
	o, _, err := t.parent[p].decode(t.o.Bucket, s, t.o.Leaves)
	return o, cmp.Or(ctx.Err(), err)
}

func (s stored) unread() bool {
	return slices.ContainsFunc(s, func(f storedFrame) bool { return unread(f.err) })
}

// prepareRead makes the frames that were read ahead available to part, a selection from the parent's table of p. If
// they do not suffice and the last partitions needed downloads too, it reads them together with those of the next ones.
func (t *snapshotRun) prepareRead(ctx context.Context, p int, part *table) {
	a, refs := &t.ahead, part.usedRefs()
	if len(refs) == 0 || t.o.Bucket.Down != nil { // a download limit is not spent on guesses
		return
	}
	a.idle = 0
	if slices.ContainsFunc(refs, func(r Ref) bool { return a.frames[r].frame == nil }) {
		tables, needed := []*table{part}, lengthOf(refs)
		next := slices.DeleteFunc(slices.Sorted(maps.Keys(a.tables)), func(q int) bool { return q < p })
		for _, q := range next[:min(a.partitions, len(next))] {
			o, _, err := t.parent[q].decode(t.o.Bucket, a.tables[q], t.o.Leaves)
			if err != nil || lengthOf(o.last().usedRefs()) > 2*needed+aheadWaste {
				break
			}
			tables = append(tables, o.last())
		}
		if a.frames, a.partitions = nil, min(max(4*a.partitions, 4), tablesAhead); len(tables) > 1 {
			a.frames, _ = prefetch(ctx, t.o.Bucket, tables)
			maps.DeleteFunc(a.frames, func(_ Ref, f storedFrame) bool { return f.err != nil })
		}
	}
	part.prefetched = a.frames
}
