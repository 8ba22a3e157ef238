package main

import (
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func repository(list string) fstest.MapFS {
	files := fstest.MapFS{}
	for name, text := range map[string]string{
		listPath:                 list,
		fullPath:                 "shard_one() {\n}\nshard_two-b() {\n}\n",
		"go.mod":                 "module kai\n",
		"a/a_test.go":            "package a\nfunc TestA()\nfunc TestMain()\nfunc Testify()\nfunc (x) TestMethod()",
		"a/testdata/x_test.go":   "not Go",
		"a/data/tagged_test.go":  "//go:build never\n\npackage data\nfunc FuzzB()",
		".ci/tool/go.mod":        "module kai/tool\n",
		".ci/tool/sub/c_test.go": "package sub\nconst s = `\nfunc TestQuoted()`\nfunc TestC()",
	} {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	return files
}

func TestFindsTheTestsOfEveryModule(t *testing.T) {
	p, err := loadPlan(repository(""))
	want := []test{{"kai/tool/sub", "TestC"}, {"kai/a", "TestA"}, {"kai/a/data", "FuzzB"}}
	if err != nil || !slices.Equal(p.declared, want) {
		t.Errorf("got %v, %v; want %v", p.declared, err, want)
	}
}

func TestAudit(t *testing.T) {
	pass := func(name string) event { return event{test: test{"kai/a", name}, Action: "pass"} }
	skip := func(name string) event {
		return event{test: test{"kai/a", name}, Action: "skip", Output: "    a_test.go:1: needs root\n"}
	}
	others := []event{
		{test: test{"kai/tool/sub", "TestC"}, Action: "pass"},
		{test: test{"kai/a/data", "FuzzB"}, Action: "fail"},
		{test: test{"kai/untested", ""}, Action: "skip"},
	}
	a, skipA, skipSub := pass("TestA"), skip("TestA"), skip("TestA/s3")
	for _, c := range []struct {
		name, target, list string
		results            []event
		want               string
	}{
		{"all ran", "run", "", []event{a}, ""},
		{"no step", "run", "", nil, "TestA must run here, but no step"},
		{"no step in the other target", "one", "", nil, ""},
		{"unlisted skip", "run", "", []event{skipA}, "TestA skipped and is not listed: needs root"},
		{"unlisted skip beside a pass", "run", "", []event{a, skipA}, "not listed"},
		{"unlisted skip in the other target", "one", "", []event{skipA}, "not listed"},
		{"unlisted skip of a subtest", "run", "", []event{a, skipSub}, "TestA/s3 skipped"},
		{"runs in another step", "run", "run: x\n kai/a TestA", []event{skipA, a}, ""},
		{"skips in every step", "run", "run: x\n kai/a TestA", []event{skipA}, "must run here but skipped"},
		{"subtest of a listed test", "run", "run: x\n kai/a TestA", []event{a, skipSub}, "TestA/s3 must run"},
		{"left to a shard", "run", "full one: x\n kai/a Test*", []event{skipA}, ""},
		{"skipped in its shard", "one", "full one: x\n kai/a Test*", []event{skipA}, "must run here but skipped"},
		{"absent from its shard", "one", "full one: x\n kai/a Test*", nil, "no step"},
		{"left to another shard", "two-b", "full one: x\n kai/a TestA", []event{skipA}, ""},
		{"first shard wins", "two-b", "full one: x\n kai/a TestA\nfull two-b: y\n kai/a *", nil, ""},
		{"the rest goes to the second", "two-b", "full one: x\n kai/a/data *\nfull two-b: y\n kai/a *", nil, "no step"},
		{"first entry wins", "run", "run: x\n kai/a TestA\nfull one: y\n kai/a *", nil, "no step"},
		{"subtest left to a shard", "run", "full one: x\n kai/a */s3", []event{a, skipSub}, ""},
		{"its parent stays", "run", "full one: x\n kai/a */s3", nil, "no step"},
		{"subtest absent from its shard", "one", "full one: x\n kai/a */s3", []event{a}, "matches no test"},
		{"excused", "run", "skip: needs root\n kai/a TestA", []event{skipA}, ""},
		{"excused for another reason", "run", "skip: no tmpfs\n kai/a TestA", []event{skipA}, "not listed"},
		{"excused but never started", "run", "skip: needs root\n kai/a TestA", nil, "no step"},
		{"stale name", "run", "full one: x\n kai/a TestGone", []event{a}, "line 2: kai/a TestGone matches no test"},
		{"stale package", "run", "skip: x\n kai/b TestA", []event{a}, "matches no test"},
		{"stale parent", "run", "full one: x\n kai/a TestGone/s3", []event{a}, "matches no test"},
	} {
		p, err := loadPlan(repository(c.list))
		if err != nil {
			t.Fatal(err)
		}
		err = p.audit(c.target, slices.Concat(others, c.results))
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
	}
}

func TestReportsExcusedTestsThatNeverRan(t *testing.T) {
	p, err := loadPlan(repository("skip: needs root\n kai/a TestA"))
	if err != nil {
		t.Fatal(err)
	}
	skip := event{test: test{"kai/a", "TestA"}, Action: "skip", Output: "needs root"}
	if got := p.neverPassed("run", []event{skip, skip}); !slices.Equal(got, []event{skip}) {
		t.Errorf("two skips: got %v", got)
	}
	if got := p.neverPassed("run", []event{skip, {test: skip.test, Action: "pass"}}); got != nil {
		t.Errorf("a skip and a pass: got %v", got)
	}
}

func TestMalformedListNamesTheLine(t *testing.T) {
	for _, list := range []string{
		"#\nfull one:", "#\nfull: x", "#\nfull gone: x", "#\nnightly: x", "#\n kai/a TestA", "full one: x\n kai/a",
	} {
		if _, err := parseList(list, []string{"one"}); err == nil || !strings.Contains(err.Error(), listPath+":2:") {
			t.Errorf("%q: got %v", list, err)
		}
	}
}
