//go:build linux && (amd64 || arm64)

package trials

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// journalFile has a line for each trial that this checkout has played.
const journalFile = "journal.jsonl"

func appendToJournal(dir string, result trialResult) error {
	file, err := os.OpenFile(filepath.Join(dir, journalFile), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(file).Encode(result), file.Close())
}

// summarize prints the totals of this run, and of all runs with the same binary.
func (r *trialRunner) summarize() {
	journal, err := os.ReadFile(filepath.Join(r.dir, journalFile))
	var ofBuild []trialResult
	for lines := json.NewDecoder(bytes.NewReader(journal)); err == nil && lines.More(); {
		var result trialResult
		if err = lines.Decode(&result); result.Build == r.build {
			ofBuild = append(ofBuild, result)
		}
	}
	unmet, pairs := unmetPairs(ofBuild)
	path := filepath.Join(r.dir, "unmet.txt")
	if err = errors.Join(err, os.WriteFile(path, []byte(strings.Join(unmet, "\n")+"\n"), 0o644)); err != nil {
		r.t.Error(err)
	}
	fmt.Printf("this run:   %s\nthis build: %s\n", totals(r.results), totals(ofBuild))
	fmt.Printf("%d of %d pairs of a setting and a fault have not met yet: %s\n", len(unmet), pairs, path)
}

func totals(results []trialResult) string {
	counts, seconds := map[string]int{}, 0.0
	for _, result := range results {
		counts[result.outcome()]++
		seconds += result.Seconds
	}
	all := float64(max(len(results), 1))
	return fmt.Sprintf("%d passed, %d failed, %d inconclusive (%.0f%%); %.0f s each, %.2f hours in all",
		counts["passed"], counts["FAILED"], counts["inconclusive"], 100*float64(counts["inconclusive"])/all,
		seconds/all, seconds/3600)
}

// unmetPairs returns the pairs of a setting and a fault that plans can have, but no conclusive trial has played.
func unmetPairs(results []trialResult) (unmet []string, pairs int) {
	met := map[string]bool{}
	note := func(p plan, played func(string) bool) {
		for _, setting := range p.ofKind(deploymentOption) {
			for _, fault := range p.ofKind(faultOption, secondFaultOption) {
				pair := setting.name + " " + fault.name
				met[pair] = met[pair] || played(fault.name)
			}
		}
	}
	for seed := range uint64(5000) {
		note(drawPlan(seed), func(string) bool { return false })
	}
	for _, result := range results {
		if p, err := parsePlan(result.Plan); err == nil && result.outcome() != "inconclusive" { // words may have gone
			note(p, func(fault string) bool { return slices.Contains(result.Played, fault) })
		}
	}
	for pair, hasMet := range met {
		if !hasMet {
			unmet = append(unmet, pair)
		}
	}
	slices.Sort(unmet)
	return unmet, len(met)
}

// reduceFailures reduces the first failure of each rule, until ctx ends.
func (r *trialRunner) reduceFailures(ctx context.Context, jobs int) {
	reduced := map[rule]bool{ruleHarness: true}
	for _, result := range r.results {
		if len(result.Findings) == 0 || reduced[result.Findings[0].Rule] || ctx.Err() != nil {
			continue
		}
		broken := result.Findings[0].Rule
		reduced[broken] = true
		p, _ := parsePlan(result.Plan) // this process has written it
		fmt.Printf("reducing a plan that breaks %q: %v\n", broken, p)
		p = reduce(ctx, p, jobs, func(smaller plan) bool {
			result, dir := r.play(smaller)
			if !result.breaks(broken) {
				_ = os.RemoveAll(dir) // what remains only takes space
				fmt.Printf("  does not: %v\n", smaller)
				return false
			}
			fmt.Printf("  does too: %v\n    files: %s\n", smaller, dir)
			return true
		})
		fmt.Printf("the smallest plan found: %s\n", repeatCommand(p))
	}
}

// reduce drops words from a plan while it still fails: first large parts, and in the end single words. It tries up to
// jobs plans at once. A fault that shows only in some runs leaves the plan larger than it need be.
func reduce(ctx context.Context, p plan, jobs int, fails func(plan) bool) plan {
	for size := len(p.options) / 2; size > 0; size /= 2 {
		parts := slices.Collect(slices.Chunk(p.words(), size))
		for len(parts) > 0 && ctx.Err() == nil {
			round := parts[:min(jobs, len(parts))]
			parts = parts[len(round):]
			failed := make([]bool, len(round))
			var running sync.WaitGroup
			for i, part := range round {
				if smaller := p.without(part...); len(smaller.options) < len(p.options) {
					running.Go(func() { failed[i] = fails(smaller) })
				}
			}
			running.Wait()
			for i, dropped := 0, false; i < len(round); i++ {
				if failed[i] && dropped {
					parts = append(parts, round[i]) // it may be needed now
				} else if failed[i] {
					p, dropped = p.without(round[i]...), true
				}
			}
		}
	}
	return p
}

func TestReducePlan(t *testing.T) {
	p, err := parsePlan("1 nodes=3 purge nearest expiry bucket=s3 key hibernate bulk sessions kill pause roll export")
	if err != nil {
		t.Fatal(err)
	}
	for needs, want := range map[string]string{
		"hibernate kill":      "1 bucket=s3 hibernate kill",
		"sessions kill|pause": "1 expiry sessions pause",
	} {
		if got := reduce(t.Context(), p, 3, func(p plan) bool { return p.meets(needs) }).String(); got != want {
			t.Errorf("a fault that needs %q is reduced to %q, want %q", needs, got, want)
		}
	}
}

func TestUnmetPairs(t *testing.T) {
	unmet, _ := unmetPairs([]trialResult{
		{Plan: "1 nearest kill pause", Played: []string{"kill"}},
		{Plan: "1 purge kill", Played: []string{"kill"}, Doubt: "slow"},
	})
	for pair, want := range map[string]bool{
		"nearest kill": false, "nearest pause": true, "purge kill": true, "sleep cut-links": false,
	} {
		if slices.Contains(unmet, pair) != want {
			t.Errorf("the pair %q is listed as unmet: %t, want %t", pair, !want, want)
		}
	}
}
