package hotkeys

import (
	"bytes"
	"cmp"
	"hash/maphash"
	"slices"
	"time"
)

const (
	periods    = 15
	periodTime = time.Minute
	periodKeys = 100
)

// Large is the size of a key's value when it was last seen.
type Large struct {
	Key   []byte    `json:"key"`
	Bytes int       `json:"bytes"`
	Seen  time.Time `json:"seen"`
}

// Largest returns up to limit keys, largest first. It keeps each key's highest size, because that of an append is too
// low, and its latest time.
func Largest(entries []Large, limit int) []Large {
	merged := mergeByKey(entries, func(l Large) []byte { return l.Key }, func(into *Large, l Large) {
		if into.Bytes = max(into.Bytes, l.Bytes); l.Seen.After(into.Seen) {
			into.Seen = l.Seen
		}
	})
	slices.SortFunc(merged, func(a, b Large) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), bytes.Compare(a.Key, b.Key))
	})
	return merged[:min(len(merged), limit)]
}

// largeTable holds the largest keys of each recent period. A key competes only with those of its own period,
// so values that have been deleted since cannot keep it out for long.
type largeTable struct {
	ring    [periods]period
	current int
	began   time.Time // of the current period
}

// period has one slot for each key. A free slot has size 0.
type period struct {
	smallest int // the slot that is replaced next
	sizes    [periodKeys]int
	hashes   [periodKeys]uint64
	seen     [periodKeys]time.Time
	keys     [periodKeys]slotKey
}

// floor is the smallest size that the current period admits.
func (t *largeTable) floor() int {
	g := &t.ring[t.current]
	return g.sizes[g.smallest] + 1
}

func (t *largeTable) add(key []byte, size int) {
	if size < t.floor() {
		return
	}
	g, hash := &t.ring[t.current], maphash.Bytes(seed, key)
	at := slices.Index(g.hashes[:], hash)
	if at < 0 {
		at = g.smallest
		g.hashes[at] = hash
		g.keys[at].set(key)
	}
	if g.seen[at] = time.Now(); size > g.sizes[at] {
		g.resize(at, size)
	}
}

func (g *period) resize(at, size int) {
	g.sizes[at] = size
	g.smallest = slices.Index(g.sizes[:], slices.Min(g.sizes[:]))
}

func (t *largeTable) rotate(now time.Time) {
	passed := now.Sub(t.began) / periodTime
	t.began = t.began.Add(passed * periodTime)
	for range min(passed, periods) {
		t.current = (t.current + 1) % periods
		t.ring[t.current] = period{}
	}
}

func (t *largeTable) correct(l Large) {
	hash := maphash.Bytes(seed, l.Key)
	for i := range t.ring {
		g := &t.ring[i]
		if at := slices.Index(g.hashes[:], hash); at >= 0 && !g.seen[at].After(l.Seen) {
			g.resize(at, l.Bytes)
		}
	}
}

func (t *largeTable) all() (all []Large) {
	for i := range t.ring {
		g := &t.ring[i]
		for at, size := range g.sizes[:] {
			if size > 0 {
				all = append(all, Large{slices.Clone(g.keys[at].get()), size, g.seen[at]})
			}
		}
	}
	return all
}
