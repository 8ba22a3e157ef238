package backup

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"

	"kai/node/record"
)

// row is a stored state of a key. Its slices stay valid after it was visited.
type row struct {
	Item
	leaf       int
	size       int  // in its frame
	removed    bool // the key was purged; there is no value
	superseded bool // a newer layer has the same key
}

// fingerprint identifies a byte string within this process. At 128 bits, collisions do not occur.
type fingerprint [2]uint64

var fingerprintSeeds = [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}

func fingerprintOf(b []byte) fingerprint {
	return fingerprint{maphash.Bytes(fingerprintSeeds[0], b), maphash.Bytes(fingerprintSeeds[1], b)}
}

// keySet holds keys in a fixed amount of memory each.
type keySet map[fingerprint]struct{}

func (s keySet) add(key []byte) { s[fingerprintOf(key)] = struct{}{} }

func (s keySet) has(key []byte) (found bool) {
	if len(s) > 0 {
		_, found = s[fingerprintOf(key)]
	}
	return found
}

// packError is a failure to read records from a pack.
type packError struct {
	pack PackID
	error
}

func (e packError) Unwrap() error { return e.error }

// read visits the rows of a table, newest layer first, and calls endFrame after each frame. A frame is checked before
// its rows are visited. Keys in newer count as superseded; read adds those of all but the oldest layer of each leaf.
// If newer is nil, no row counts as superseded.
// If skip is not nil, read continues after a damaged frame, and calls skip for each of its leaves.
func (t *table) read(
	ctx context.Context, b *Bucket, newer keySet, visit func(row), endFrame func() error,
	skip func(leaf int, err error),
) (fetched int64, err error) {
	type leafPiece struct {
		piece
		leaf   int
		oldest bool // it is in the leaf's oldest layer, so it supersedes nothing
	}
	inFrame, layers := make([][]leafPiece, len(t.frames)), map[int][]int{}
	for i, l := range t.leaves {
		for _, p := range l.pieces {
			layer := t.frames[p.frame].layer
			if inFrame[p.frame] == nil {
				layers[layer] = append(layers[layer], p.frame)
			}
			inFrame[p.frame] = append(inFrame[p.frame], leafPiece{p, i, layer == t.frames[l.pieces[0].frame].layer})
		}
	}
	visitFrame := func(number int, stored storedFrame) error {
		f := t.frames[number]
		if stored.err != nil {
			return packError{f.Pack, stored.err}
		}
		raw, _, err := b.open(f.Ref, stored.frame)
		if err != nil {
			return packError{f.Pack, err}
		}
		for _, p := range inFrame[number] {
			for rest := raw[p.offset : p.offset+p.length]; len(rest) > 0; {
				var r row
				if r, rest, err = t.nextRow(f, rest); err != nil {
					return err
				}
				r.leaf = p.leaf
				if r.superseded = newer.has(r.Key); !r.superseded && !p.oldest && newer != nil {
					newer.add(r.Key)
				}
				visit(r)
			}
		}
		return endFrame()
	}
	tolerate := func(number int, err error) error {
		if skip == nil || !errors.As(err, new(packError)) || !IsDamage(err) {
			return err
		}
		for _, p := range inFrame[number] {
			skip(p.leaf, err)
		}
		return nil
	}
	var refs []Ref
	var numbers []int // of the frames in refs
	var todo [][]int
	for _, layer := range slices.Backward(slices.Sorted(maps.Keys(layers))) {
		first := len(refs)
		for _, number := range layers[layer] {
			refs, numbers = append(refs, t.frames[number].Ref), append(numbers, number)
		}
		for _, run := range runs(refs[first:]) {
			for k := range run {
				run[k] += first
			}
			todo = append(todo, run)
		}
	}
	for r := range fetchRuns(ctx, b, refs, todo, t.prefetched) {
		fetched += r.bytes
		for k, i := range r.run {
			if err := tolerate(numbers[i], visitFrame(numbers[i], r.frames[k])); err != nil {
				return fetched, err
			}
		}
	}
	return fetched, nil
}

// nextRow takes the first row from a part of frame f.
func (t *table) nextRow(f frame, rows []byte) (r row, rest []byte, err error) {
	var ok bool
	if r.Key, r.Value, rest, ok = NextRecord(rows); !ok {
		return r, nil, packError{f.Pack,
			fmt.Errorf("%w record in the frame at %d of pack %s", ErrDamaged, f.Offset, f.Pack)}
	}
	if r.size = len(rows) - len(rest); f.layer > 0 && len(r.Key) == 0 {
		r.Key, r.Value, r.removed = r.Value, nil, true
	}
	if f.layer < t.inherited && !r.removed {
		record.Carry(r.Key, r.Value, 0)
	}
	return r, rest, nil
}

// only returns a table with the named leaves of t.
func (t *table) only(leaves []int) *table {
	part := &table{frames: t.frames, inherited: t.inherited, leaves: make([]leaf, len(t.leaves))}
	for _, i := range leaves {
		part.leaves[i] = t.leaves[i]
	}
	return part
}

// split divides a table into ranges of leaves, each a single leaf or with at most limit keys above its oldest layers.
func (t *table) split(limit int64) (parts []*table) {
	var leaves []int
	var keys int64
	for i, l := range t.leaves {
		n := t.upperKeys(l)
		if keys += n; keys > limit && keys > n {
			parts, leaves, keys = append(parts, t.only(leaves)), nil, n
		}
		leaves = append(leaves, i)
	}
	return append(parts, t.only(leaves))
}

// minRowBytes is less than any of Kai's records takes.
const minRowBytes = 32

// upperKeys bounds the rows of a leaf above its oldest layer.
func (t *table) upperKeys(l leaf) int64 {
	var bytes int64
	for _, p := range l.pieces {
		if t.frames[p.frame].layer != t.frames[l.pieces[0].frame].layer {
			bytes += int64(p.length)
		}
	}
	return min(bytes, l.stale+min(l.records, bytes/minRowBytes)) // removals are shorter, but count as stale
}

// used returns how many raw bytes of each frame the leaves refer to.
func (t *table) used() []int64 {
	used := make([]int64, len(t.frames))
	for _, l := range t.leaves {
		for _, p := range l.pieces {
			used[p.frame] += int64(p.length)
		}
	}
	return used
}

// usedRefs returns the frames that the leaves refer to.
func (t *table) usedRefs() (refs []Ref) {
	for i, used := range t.used() {
		if used > 0 {
			refs = append(refs, t.frames[i].Ref)
		}
	}
	return refs
}

// liveBytes estimates the size of the newest states. It is exact if no row is stale.
func (t *table) liveBytes() (total int64) {
	for _, l := range t.leaves {
		n := -l.staleBytes
		for _, p := range l.pieces {
			n += int64(p.length)
		}
		total += max(n, l.records)
	}
	return total
}

// rows returns the number of newest states, and that of all stored rows.
func (t *table) rows() (records, stored int64) {
	for _, l := range t.leaves {
		records, stored = records+l.records, stored+l.records+l.stale
	}
	return records, stored
}
