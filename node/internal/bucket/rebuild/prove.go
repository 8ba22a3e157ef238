package rebuild

import (
	"cmp"
	"maps"
	"math/bits"
	"slices"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// purgeWindow is how many dead records around the presumed end of purging are tried in every combination. Each try has
// a chance of 2^-64 to match by accident.
const purgeWindow = 12

// group is the candidates of a leaf, or of a partition whose table is lost.
type group struct {
	outline    *backup.Outline // nil if the snapshot has none
	candidates []*candidate
	era        uint32
	// flushRegister is true if that register belongs here. A resumed cluster inherits it.
	flushRegister bool
}

func (p *partition) groups() []group {
	outlines := p.remains.Outlines
	if len(outlines) != 1 && len(outlines) != message.Leaves {
		outlines = nil
	}
	groups := make([]group, max(1, len(outlines)))
	for i := range outlines {
		groups[i].outline, groups[i].era = &outlines[i], p.era
	}
	groups[message.Leaf(ring.Hash(record.CutoffKey()))%len(groups)].flushRegister = p.flushRegister
	for _, c := range p.keys {
		g := &groups[message.Leaf(c.hash)%len(groups)]
		g.candidates = append(g.candidates, c)
	}
	return groups
}

// prove reports whether the candidates that it leaves unskipped are the partition's records.
func (r *reader) prove(p *partition) bool {
	if p.remains.Err == nil {
		keepCertain(slices.Collect(maps.Values(p.keys)))
		return true
	}
	return !slices.ContainsFunc(p.groups(), func(g group) bool { return !g.prove() })
}

func keepCertain(candidates []*candidate) {
	for _, c := range candidates {
		c.skipped = c.rank != certain
	}
}

// prove reports whether the candidates match the outline, apart from flushed ones and some that may have been purged.
// It then skips the latter too.
func (g group) prove() bool {
	o := g.outline
	switch {
	case o == nil:
		return false
	case !o.Damaged, o.Records == 0:
		keepCertain(g.candidates)
		return true
	case o.UserRecords == 0 && !g.flushRegister:
		keepCertain(g.candidates) // the rest is tombstones and registers, which a new cluster does not load
		return true
	}
	var sum uint64
	var records int64
	var dead []*candidate
	for _, c := range g.candidates {
		if c.flushed {
			continue
		}
		sum, records = sum+c.term(g.era), records+1
		if c.rank != certain && c.dies != 0 {
			dead = append(dead, c)
		}
	}
	purged, ok := findPurged(dead, int(records-o.Records), sum-o.Sum, g.era)
	for _, c := range purged {
		c.skipped = true
	}
	return ok
}

// term is the record's share of a snapshot's sum; see archive.WithoutFlushed.
func (c *candidate) term(era uint32) uint64 {
	return message.Term(c.hash, c.ballot) * (2*uint64(era) + 1)
}

// findPurged looks for count dead records whose terms add up to sum. Neither the log nor an older snapshot tells which
// ones were purged, but replicas purge the oldest first.
func findPurged(dead []*candidate, count int, sum uint64, era uint32) (purged []*candidate, ok bool) {
	if count <= 0 || count > len(dead) {
		return nil, count == 0 && sum == 0
	}
	slices.SortFunc(dead, func(x, y *candidate) int {
		return cmp.Or(cmp.Compare(x.dies, y.dies), cmp.Compare(x.ballot.Stamp, y.ballot.Stamp))
	})
	first := max(0, min(count-purgeWindow/2, len(dead)-purgeWindow))
	for _, c := range dead[:first] {
		sum -= c.term(era)
	}
	window := dead[first:min(first+purgeWindow, len(dead))]
	sums := make([]uint64, 1, 1<<len(window)) // of each subset of the window
	for _, c := range window {
		term := c.term(era)
		for _, s := range sums {
			sums = append(sums, s+term)
		}
	}
	for subset, s := range sums {
		if s != sum || first+bits.OnesCount(uint(subset)) != count {
			continue
		}
		purged = slices.Clone(dead[:first])
		for i, c := range window {
			if subset>>i&1 != 0 {
				purged = append(purged, c)
			}
		}
		return purged, true
	}
	return nil, false
}
