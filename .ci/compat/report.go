package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// facts maps each name that a program may rely on to its type, default or value. A build may add facts, but it must
// keep the released ones.
type facts map[string]string

// result is the outcome of one check.
type result struct {
	name     string
	compared int
	breaks   []string
}

func compare(name string, old, cur facts) result {
	r := result{name: name, compared: len(old)}
	for _, key := range slices.Sorted(maps.Keys(old)) {
		if value, ok := cur[key]; !ok {
			r.breaks = append(r.breaks, key+": removed")
		} else if value != old[key] {
			r.breaks = append(r.breaks, fmt.Sprintf("%s: changed from %#q to %#q", key, old[key], value))
		}
	}
	return r
}

// report prints the results. It fails for a break that is not accepted, for an accepted line that no longer applies,
// and for a check that compared nothing.
func report(w io.Writer, accepted string, results []result) error {
	used := map[string]bool{}
	for line := range strings.Lines(accepted) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			used[line] = false
		}
	}
	var errs []error
	for _, r := range results {
		status, details := "ok", ""
		if r.compared == 0 {
			r.breaks = append(r.breaks, "nothing was found in the released build")
		}
		for _, line := range r.breaks {
			if _, ok := used[line]; ok {
				used[line] = true
				line += " (accepted)"
			} else {
				status = "FAIL"
			}
			details += "        " + line + "\n"
		}
		fmt.Fprintf(w, "%-4s  %-24s %4d compared\n%s", status, r.name, r.compared, details)
		if status != "ok" {
			errs = []error{errors.New("incompatible with the release; see Compatibility in docs/contributing.md")}
		}
	}
	for line, ok := range used {
		if !ok {
			errs = append(errs, fmt.Errorf("remove this obsolete line from .ci/compat/accepted.txt: %s", line))
		}
	}
	return errors.Join(errs...)
}
