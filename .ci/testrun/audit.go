package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// audit checks the results of one target. Every test belongs to exactly one target, so a test has run somewhere if
// the audits of all pass. A test that failed has run; its own step reports the failure.
func (p plan) audit(target string, results []event) error {
	problems := p.stale(target, results)
	accounted := map[test]bool{}
	for _, r := range results {
		if r.Action != "skip" || p.excuses(r) {
			accounted[r.test] = true
		}
	}
	skipped := map[test]bool{}
	for _, r := range results {
		if r.Action != "skip" || r.Test == "" || p.excuses(r) {
			continue
		}
		skipped[r.test] = true
		switch home, listed := p.target(r.test); {
		case !listed:
			problems = append(problems, fmt.Sprintf("%s skipped and is not listed: %s", r.test, r.reason()))
		case home == target && !accounted[r.test]:
			problems = append(problems, fmt.Sprintf("%s must run here but skipped: %s", r.test, r.reason()))
		}
	}
	for _, t := range p.declared {
		if home, _ := p.target(t); home == target && !accounted[t] && !skipped[t] {
			problems = append(problems, fmt.Sprintf("%s must run here, but no step ran it", t))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	slices.Sort(problems)
	return fmt.Errorf("the tests of the target %s differ from %s; make them run, or correct that list:\n  %s",
		target, listPath, strings.Join(slices.Compact(problems), "\n  "))
}

// stale describes the entries that match no test. The source does not declare subtests, so an entry for subtests is
// also compared with the results of its target.
func (p plan) stale(target string, results []event) (problems []string) {
	for _, e := range p.entries {
		parent, isSubtest := e, false
		parent.Test, _, isSubtest = strings.Cut(e.Test, "/")
		found := slices.ContainsFunc(p.declared, parent.matches)
		if found && isSubtest && e.target == target {
			found = slices.ContainsFunc(results, func(r event) bool { return e.matches(r.test) })
		}
		if !found {
			problems = append(problems, fmt.Sprintf("line %d: %s matches no test", e.line, e.test))
		}
	}
	return problems
}

// neverPassed returns the excused skips of a target's tests that ran in none of its steps.
func (p plan) neverPassed(target string, results []event) (excused []event) {
	seen := map[test]bool{}
	for _, r := range results {
		seen[r.test] = seen[r.test] || r.Action != "skip"
	}
	for _, r := range results {
		if home, _ := p.target(r.test); home == target && !seen[r.test] && p.excuses(r) {
			seen[r.test] = true
			excused = append(excused, r)
		}
	}
	return excused
}

// slowest lists the packages and the top-level tests that took longest.
func slowest(results []event) string {
	const shown = 12
	var packages, tests []string
	for _, r := range slices.SortedFunc(slices.Values(results), func(a, b event) int {
		return cmp.Compare(b.Elapsed, a.Elapsed)
	}) {
		line := fmt.Sprintf("%6.0f s  %s\n", r.Elapsed, r.test)
		if r.Test == "" && len(packages) < shown {
			packages = append(packages, line)
		} else if r.Test != "" && !strings.Contains(r.Test, "/") && len(tests) < shown {
			tests = append(tests, line)
		}
	}
	return "Slowest test processes:\n" + strings.Join(packages, "") + "Slowest tests:\n" + strings.Join(tests, "")
}
