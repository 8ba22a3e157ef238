package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// test names a test or subtest or, if Test is empty, a package.
type test struct{ Package, Test string }

func (t test) String() string { return strings.TrimSpace(t.Package + " " + t.Test) }

// event is a line of go test -json. A result is an event whose action is pass, fail or skip; the Output of a skip is
// all that the test printed.
type event struct {
	test
	Action  string
	Elapsed float64
	Output  string
}

// watch runs a command and reports its events. With -v among the command's arguments it reports all output.
func watch(command []string, resultsDir string, report func(string)) error {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	verbose := slices.Contains(command, "-v") || slices.Contains(command, "-test.v=test2json")
	results := follow(events, verbose, report)
	count := map[string]int{}
	for _, r := range results {
		// A subtest that passes or fails counts as its parent. A skipped one would be hidden by a parent that passes.
		isSubtest := strings.Contains(r.Test, "/")
		if r.Test != "" && (!isSubtest || r.Action == "skip") {
			count[r.Action]++
		}
	}
	report(countSkips(results))
	report(fmt.Sprintf("%d passed, %d failed, %d skipped\n", count["pass"], count["fail"], count["skip"]))
	return errors.Join(cmd.Wait(), saveResults(resultsDir, results))
}

// follow reports a line for each package and the output of each test that fails, and returns the results.
func follow(events io.Reader, verbose bool, report func(string)) (results []event) {
	pending := map[test][]byte{} // the output of tests that have not ended
	lines := bufio.NewReader(events)
	for {
		line, err := lines.ReadString('\n')
		if err != nil && line == "" {
			return results
		}
		var e event
		if json.Unmarshal([]byte(line), &e) != nil {
			report(line)
			continue
		}
		switch e.Action {
		case "build-output":
			report(e.Output)
		case "output":
			if verbose {
				report(e.Output)
			}
			if !strings.HasPrefix(e.Output, "=== ") && e.Output != "PASS\n" {
				pending[e.test] = append(pending[e.test], e.Output...)
			}
		case "pass", "fail", "skip":
			output := string(pending[e.test])
			delete(pending, e.test)
			if e.Test == "" && e.Action == "fail" {
				output = unfinished(pending, e.Package) + output
			}
			if !verbose && (e.Action == "fail" || e.Action == "pass" && e.Test == "") {
				report(output)
			}
			if e.Action == "skip" {
				e.Output = output
			}
			results = append(results, e)
		}
	}
}

// unfinished returns the output of the tests that a crash or a timeout of their package interrupted.
func unfinished(pending map[test][]byte, pkg string) (output string) {
	for _, t := range slices.SortedFunc(maps.Keys(pending), byName) {
		if t.Package == pkg {
			output += fmt.Sprintf("--- UNFINISHED: %s\n%s", t.Test, pending[t])
			delete(pending, t)
		}
	}
	return output
}

func byName(a, b test) int { return cmp.Compare(a.String(), b.String()) }

var logLine = regexp.MustCompile(`(?m)^\s+\S+\.go:\d+: (?:SKIPPED: )?(.*)$`)

// reason returns the message of a skip, which is the last one that the test logged.
func (e event) reason() string {
	logged := logLine.FindAllStringSubmatch(e.Output, -1)
	if logged == nil {
		return "no reason given"
	}
	return logged[len(logged)-1][1]
}

// countSkips counts the skipped tests and subtests for each reason, beginning with the most common.
func countSkips(results []event) (text string) {
	count := map[string]int{}
	for _, r := range results {
		if r.Action == "skip" && r.Test != "" {
			count[r.reason()]++
		}
	}
	reasons := slices.Sorted(maps.Keys(count))
	slices.SortStableFunc(reasons, func(a, b string) int { return cmp.Compare(count[b], count[a]) })
	for _, reason := range reasons {
		text += fmt.Sprintf("%4d skipped: %s\n", count[reason], reason)
	}
	return text
}

// skips describes the skipped tests, grouped by package and reason.
func skips(results []event) (text string) {
	const named = 4
	groups := map[string][]string{}
	for _, r := range results {
		if r.Action == "skip" && r.Test != "" {
			key := r.Package + ": " + r.reason()
			groups[key] = append(groups[key], r.Test)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(groups)) {
		names := groups[key]
		if len(names) > named {
			names = append(names[:named-1], fmt.Sprintf("and %d more", len(names)-named+1))
		}
		text += fmt.Sprintf("SKIPPED in %s\n    %s\n", key, strings.Join(names, " "))
	}
	return text
}

// saveResults writes a new file in dir, so that commands may run concurrently. Without a dir it does nothing.
func saveResults(dir string, results []event) error {
	if dir == "" {
		return nil
	}
	f, err := os.CreateTemp(dir, "*.json")
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(f).Encode(results), f.Close())
}

func loadResults(dir string) (all []event, err error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.json"))
	if err != nil || dir == "" || len(files) == 0 {
		return nil, fmt.Errorf("no test results in CI_RESULTS=%q; .ci/run and .ci/full record them", dir)
	}
	for _, name := range files {
		data, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		var results []event
		if err := json.Unmarshal(data, &results); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		all = append(all, results...)
	}
	return all, nil
}
