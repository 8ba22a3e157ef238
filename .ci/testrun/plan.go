package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

// plan holds the tests of the repository and the entries of .ci/tests.txt, which describes its own format.
type plan struct {
	declared []test
	entries  []entry
}

type entry struct {
	test   // Test is a pattern
	kind   string
	reason string
	line   int
}

func isTarget(kind string) bool { return kind == "run" || kind == "full" }

// matches reports whether the entry names t or a test that t is a subtest of.
func (e entry) matches(t test) bool {
	names := strings.Split(t.Test, "/")
	depth := min(strings.Count(e.Test, "/")+1, len(names))
	ok, _ := path.Match(e.Test, strings.Join(names[:depth], "/")) // a malformed pattern is reported as stale
	return ok && e.Package == t.Package
}

// target returns the target in which t must run, and whether the list names one.
func (p plan) target(t test) (target string, listed bool) {
	for _, e := range p.entries {
		if isTarget(e.kind) && e.matches(t) {
			return e.kind, true
		}
	}
	return "run", false
}

// excuses reports whether the list lets a test skip, for the reason that it gave, in place of running.
func (p plan) excuses(skip event) bool {
	return slices.ContainsFunc(p.entries, func(e entry) bool {
		return e.kind == "skip" && e.matches(skip.test) && strings.Contains(skip.Output, e.reason)
	})
}

func loadPlan(repository fs.FS) (p plan, err error) {
	list, err := fs.ReadFile(repository, listPath)
	if err != nil {
		return p, err
	}
	if p.entries, err = parseList(string(list)); err != nil {
		return p, err
	}
	p.declared, err = declaredTests(repository)
	return p, err
}

func parseList(list string) (entries []entry, err error) {
	var kind, reason string
	for i, line := range strings.Split(list, "\n") {
		words := strings.Fields(line)
		switch {
		case len(words) == 0 || strings.HasPrefix(words[0], "#"):
		case line[0] != ' ':
			kind, reason, _ = strings.Cut(strings.TrimSpace(line), ": ")
			if !isTarget(kind) && kind != "skip" || reason == "" {
				return nil, fmt.Errorf("%s:%d: expected run:, full: or skip:, and a reason", listPath, i+1)
			}
		case kind == "" || len(words) < 2:
			return nil, fmt.Errorf("%s:%d: expected a package and its tests, below a reason", listPath, i+1)
		default:
			for _, pattern := range words[1:] {
				entries = append(entries, entry{test{words[0], pattern}, kind, reason, i + 1})
			}
		}
	}
	return entries, nil
}

var (
	moduleLine = regexp.MustCompile(`(?m)^module (\S+)`)
	testName   = regexp.MustCompile(`^(Test|Fuzz)(\P{Ll}|$)`)
	notSource  = regexp.MustCompile(`^(\.git|bin|data|run|vendor)$|(^|/)(node_modules|testdata)$`)
)

// declaredTests finds the Test and Fuzz functions of every module. It ignores build constraints, so a test that no
// target compiles is found too.
func declaredTests(repository fs.FS) (tests []test, err error) {
	importPaths := map[string]string{}
	err = fs.WalkDir(repository, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && notSource.MatchString(name):
			return fs.SkipDir
		case d.IsDir():
			importPaths[name] = path.Join(importPaths[path.Dir(name)], d.Name())
			goMod, _ := fs.ReadFile(repository, path.Join(name, "go.mod")) // most directories have none
			if m := moduleLine.FindSubmatch(goMod); m != nil {
				importPaths[name] = string(m[1])
			}
		case strings.HasSuffix(name, "_test.go"):
			source, err := fs.ReadFile(repository, name)
			if err != nil {
				return err
			}
			file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
			if err != nil {
				return err
			}
			for _, decl := range file.Decls {
				f, ok := decl.(*ast.FuncDecl)
				if ok && f.Recv == nil && testName.MatchString(f.Name.Name) && f.Name.Name != "TestMain" {
					tests = append(tests, test{importPaths[path.Dir(name)], f.Name.Name})
				}
			}
		}
		return nil
	})
	return tests, err
}
