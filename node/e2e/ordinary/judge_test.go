//go:build linux

package ordinary

import (
	"cmp"
	"slices"
)

// Failures come in bunches: one hiccup fails a hundred pages, and one reset loses a whole load. The independent
// observation is therefore a round on new servers, not a request.
const (
	// A condition plays minRounds, and continues up to maxRounds while a row is suspect. Every round counts.
	minRounds = 4
	maxRounds = 10
	// oddsFactor is the smallest difference that matters: 2% against 1%, or 67% against 50%.
	oddsFactor = 2
	// significance bounds the probability that a cell of two equal builds is called worse. The test is made only
	// once, after maxRounds, so stopping early can only lower that probability.
	significance = 0.0005
)

type verdict string

const (
	fine       verdict = "ok"
	suspect    verdict = "unclear"
	worse      verdict = "WORSE"
	unmeasured verdict = "UNMEASURED"
)

func failedShare(t tally) float64 { return float64(t.failed) / float64(t.requests) }
func lostShare(t tally) float64   { return float64(t.lost) / float64(max(t.writes, 1)) }

func (r *row) judge() verdict {
	if !r.measured() {
		return unmeasured
	}
	result := fine
	shares := []func(tally) float64{failedShare, lostShare}
	if r.habit.ambiguous && r.condition == "outage" {
		shares = shares[1:]
	}
	for _, share := range shares {
		var ours, theirs []float64
		for i := range r.rounds[build] {
			ours = append(ours, share(r.rounds[build][i]))
			theirs = append(theirs, share(r.rounds[release][i]))
		}
		if !looksWorse(ours, theirs) {
			continue
		}
		if len(ours) == maxRounds && rankSumChance(ours, theirs) <= significance {
			return worse
		}
		result = suspect
	}
	return result
}

// measured reports whether every system got requests in every round and accepted a write, and whether a write was
// found in both builds of Kai. memcached may have none left after its restart.
func (r *row) measured() bool {
	for system, rounds := range r.rounds {
		total := sum(rounds...)
		switch {
		case len(rounds) < minRounds, len(rounds) != len(r.rounds[build]):
			return false
		case slices.ContainsFunc(rounds, func(t tally) bool { return t.requests == 0 }):
			return false
		case total.writes == 0, system != memcached && total.lost == total.writes:
			return false
		}
	}
	return true
}

// looksWorse reports whether our share has oddsFactor times the odds of theirs in at least half of the rounds.
func looksWorse(ours, theirs []float64) bool {
	rounds := 0
	for i, p := range ours {
		q := theirs[i]
		if p > q && p*(1-q) >= oddsFactor*q*(1-p) {
			rounds++
		}
	}
	return 2*rounds >= len(ours)
}

// rankSumChance is the p-value of the exact one-sided Wilcoxon rank-sum test with ties: the fraction of all ways to
// deal the values to both sides in which our side ranks at least as high as it does.
func rankSumChance(ours, theirs []float64) float64 {
	all := slices.Concat(ours, theirs)
	type hand struct{ size, ranks int }
	ways := map[hand]float64{{}: 1}
	observed := 0
	for i, value := range all {
		rank := 0
		for _, other := range all {
			rank += cmp.Compare(value, other)
		}
		if i < len(ours) {
			observed += rank
		}
		next := map[hand]float64{}
		for h, n := range ways {
			next[h] += n
			next[hand{h.size + 1, h.ranks + rank}] += n
		}
		ways = next
	}
	var extreme, total float64
	for h, n := range ways {
		if h.size != len(ours) {
			continue
		}
		total += n
		if h.ranks >= observed {
			extreme += n
		}
	}
	return extreme / total
}
