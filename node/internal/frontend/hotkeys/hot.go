package hotkeys

import (
	"bytes"
	"cmp"
	"hash/maphash"
	"math"
	"slices"
	"time"
)

const (
	hotSets = 128
	hotWays = 8
	// forgetBelow is the faded number of samples at which a key is dropped: three windows after a single sample.
	forgetBelow = 0.05
)

var seed = maphash.MakeSeed()

// Hot is the estimated use of a key, in requests per second.
type Hot struct {
	Key    []byte  `json:"key"`
	Reads  float64 `json:"reads"`
	Writes float64 `json:"writes"`
	// Samples fades like the rates.
	Samples float64 `json:"samples"`
}

// Hottest sums the entries of each key and returns up to limit of them, hottest first.
func Hottest(entries []Hot, limit int) []Hot {
	merged := mergeByKey(entries, func(h Hot) []byte { return h.Key }, func(sum *Hot, h Hot) {
		sum.Reads, sum.Writes, sum.Samples = sum.Reads+h.Reads, sum.Writes+h.Writes, sum.Samples+h.Samples
	})
	slices.SortFunc(merged, func(a, b Hot) int {
		return cmp.Or(cmp.Compare(b.Reads+b.Writes, a.Reads+a.Writes), bytes.Compare(a.Key, b.Key))
	})
	return merged[:min(len(merged), limit)]
}

func mergeByKey[T any](entries []T, key func(T) []byte, merge func(into *T, entry T)) (merged []T) {
	places := map[string]int{}
	for _, e := range entries {
		if at, seen := places[string(key(e))]; seen {
			merge(&merged[at], e)
			continue
		}
		places[string(key(e))] = len(merged)
		merged = append(merged, e)
	}
	return merged
}

// hotTable is a set of Space-Saving summaries, one of which a key's hash selects.
type hotTable struct {
	counts [hotSets * hotWays]hotCount
	keys   [hotSets * hotWays]slotKey
	// total is the weight of all samples, and seconds the time in which they were taken. Both fade.
	total, seconds float64
}

type hotCount struct {
	hash uint64
	// rank decides which key is replaced. A new key inherits it, so that a stream of cold keys cannot keep it out.
	rank float64
	// These count only since the key took the slot, so they never include another key's requests.
	reads, writes, samples float64
}

func (t *hotTable) add(key []byte, write bool, weight float64) {
	c := t.slotOf(key)
	if write {
		c.writes += weight
	} else {
		c.reads += weight
	}
	c.rank += weight
	c.samples++
	t.total += weight
}

func (t *hotTable) slotOf(key []byte) *hotCount {
	hash := maphash.Bytes(seed, key)
	first := int(hash%hotSets) * hotWays
	coldest := first
	for i := first; i < first+hotWays; i++ {
		if t.counts[i].hash == hash {
			return &t.counts[i]
		}
		if t.counts[i].rank < t.counts[coldest].rank {
			coldest = i
		}
	}
	t.counts[coldest] = hotCount{hash: hash, rank: t.counts[coldest].rank}
	t.keys[coldest].set(key)
	return &t.counts[coldest]
}

func (t *hotTable) fade(elapsed time.Duration) {
	f := math.Exp(-elapsed.Seconds() / Window.Seconds())
	t.total, t.seconds = f*t.total, f*(t.seconds+elapsed.Seconds())
	for i := range t.counts {
		c := &t.counts[i]
		c.rank, c.reads, c.writes, c.samples = f*c.rank, f*c.reads, f*c.writes, f*c.samples
		if c.samples < forgetBelow {
			*c = hotCount{}
		}
	}
}

// rate converts a weight to requests per second.
func (t *hotTable) rate(weight float64) float64 { return weight / max(t.seconds, 1) }

func (t *hotTable) all() (all []Hot) {
	for i, c := range t.counts[:] {
		if c.samples > 0 {
			all = append(all, Hot{slices.Clone(t.keys[i].get()), t.rate(c.reads), t.rate(c.writes), c.samples})
		}
	}
	return all
}
