// Command testrun reports the progress of Go tests, and proves that continuous integration leaves no test out.
//
//	testrun watch COMMAND...     runs a command that prints the events of go test -json, and reports them
//	testrun audit TARGET         compares the recorded results with the source and with .ci/tests.txt
//	testrun list TARGET PACKAGE  prints the tests of a package that must run in a target
//
// TARGET is run, for .ci/run, or a shard of .ci/full. watch records results in the directory $CI_RESULTS, if that is
// set, and audit reads them there. audit and list run in the repository's root. The command imports only the standard
// library, because make test needs it on a fresh machine.
package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
)

const (
	listPath = ".ci/tests.txt"
	fullPath = ".ci/full"
)

func main() {
	if err := run(os.Args[1:], os.Getenv("CI_RESULTS")); err != nil {
		fmt.Fprintln(os.Stderr, "testrun:", err)
		os.Exit(1)
	}
}

func run(args []string, resultsDir string) error {
	switch {
	case len(args) >= 2 && args[0] == "watch":
		report := func(text string) { fmt.Print(text) }
		return watch(args[1:], resultsDir, report)
	case len(args) == 2 && args[0] == "audit":
		plan, err := planFor(args[1])
		if err != nil {
			return err
		}
		results, err := loadResults(resultsDir)
		if err != nil {
			return err
		}
		fmt.Print(slowest(results), skips(plan.neverPassed(args[1], results)))
		return plan.audit(args[1], results)
	case len(args) == 3 && args[0] == "list":
		plan, err := planFor(args[1])
		if err != nil {
			return err
		}
		for _, t := range plan.declared {
			if target, _ := plan.target(t); target == args[1] && t.Package == args[2] {
				fmt.Println(t.Test)
			}
		}
		return nil
	}
	return errors.New("usage: testrun watch COMMAND... | audit TARGET | list TARGET PACKAGE")
}

// planFor loads the plan of the current directory, which must have the target.
func planFor(target string) (plan, error) {
	p, err := loadPlan(os.DirFS("."))
	if err == nil && target != "run" && !slices.Contains(p.shards, target) {
		err = fmt.Errorf("there is no target %q; choose run or one of %v", target, p.shards)
	}
	return p, err
}
