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

// plan holds the tests of the repository, the shards of .ci/full, and the entries of .ci/tests.txt, which describes
// its own format.
type plan struct {
	declared []test
	shards   []string
	entries  []entry
}

type entry struct {
	test          // Test is a pattern
	target string // run or a shard; empty if the entry permits a skip
	reason string
	line   int
}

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
		if e.target != "" && e.matches(t) {
			return e.target, true
		}
	}
	return "run", false
}

// excuses reports whether the list lets a test skip, for the reason that it gave, in place of running.
func (p plan) excuses(skip event) bool {
	return slices.ContainsFunc(p.entries, func(e entry) bool {
		return e.target == "" && e.matches(skip.test) && strings.Contains(skip.Output, e.reason)
	})
}

func loadPlan(repository fs.FS) (p plan, err error) {
	script, err := fs.ReadFile(repository, fullPath)
	if err != nil {
		return p, err
	}
	for _, m := range shardLine.FindAllStringSubmatch(string(script), -1) {
		p.shards = append(p.shards, m[1])
	}
	list, err := fs.ReadFile(repository, listPath)
	if err != nil {
		return p, err
	}
	if p.entries, err = parseList(string(list), p.shards); err != nil {
		return p, err
	}
	p.declared, err = declaredTests(repository)
	return p, err
}

// parseList rejects a heading that names none of the shards, because its tests would run nowhere.
func parseList(list string, shards []string) (entries []entry, err error) {
	targets := map[string]string{"run": "run", "skip": ""}
	for _, shard := range shards {
		targets["full "+shard] = shard
	}
	var kind, reason string
	for i, line := range strings.Split(list, "\n") {
		words := strings.Fields(line)
		switch {
		case len(words) == 0 || strings.HasPrefix(words[0], "#"):
		case line[0] != ' ':
			kind, reason, _ = strings.Cut(strings.TrimSpace(line), ": ")
			if _, known := targets[kind]; !known || reason == "" {
				return nil, fmt.Errorf("%s:%d: expected run:, full SHARD: or skip:, and a reason; the shards are %v",
					listPath, i+1, shards)
			}
		case kind == "" || len(words) < 2:
			return nil, fmt.Errorf("%s:%d: expected a package and its tests, below a reason", listPath, i+1)
		default:
			for _, pattern := range words[1:] {
				entries = append(entries, entry{test{words[0], pattern}, targets[kind], reason, i + 1})
			}
		}
	}
	return entries, nil
}

var (
	shardLine  = regexp.MustCompile(`(?m)^shard_([a-z0-9-]+)\(\)`)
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
