package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// edit is one change that a mutant makes to one file. node/internal/test/mutant/DESIGN.md describes the format.
type edit struct {
	mutant string
	source string // the *.mutants file
	line   int
	file   string

	function string // limits the search, unless empty
	typ      string // of an expression that is not boolean
	imports  []string
	declare  bool

	before, old, new, after string
}

func (e *edit) errorf(format string, args ...any) error {
	return fmt.Errorf("%s:%d: mutant %s: %s: %s", e.source, e.line, e.mutant, e.file, fmt.Sprintf(format, args...))
}

// readEdits parses all *.mutants files below root.
func readEdits(root string) (edits []*edit, err error) {
	err = fs.WalkDir(os.DirFS(root), ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (slices.Contains([]string{".git", "bin", "run", "data"}, path) || d.Name() == "node_modules"):
			return fs.SkipDir
		case filepath.Ext(path) != ".mutants":
			return nil
		}
		text, err := os.ReadFile(filepath.Join(root, path))
		if err != nil {
			return err
		}
		parsed, err := parseEdits(path, string(text))
		edits = append(edits, parsed...)
		return err
	})
	return edits, err
}

func parseEdits(source, text string) (edits []*edit, err error) {
	var mutant string
	var e *edit // nil until the mutant has an edit
	changed := false
	for i, line := range strings.Split(text, "\n") {
		word, rest, _ := strings.Cut(line, " ")
		if strings.TrimSpace(line) == "" || line[0] == '#' {
			continue
		}
		switch {
		case word == "mutant" && (mutant == "" || e != nil):
			mutant, e = strings.TrimSpace(rest), nil
		case word == "file" && mutant != "":
			e, changed = &edit{mutant: mutant, source: source, line: i + 1, file: strings.TrimSpace(rest)}, false
			edits = append(edits, e)
		case e == nil:
			return nil, fmt.Errorf("%s:%d: expected a line \"mutant NAME\" and then one \"file PATH\"", source, i+1)
		case word == "func":
			e.function = strings.TrimSpace(rest)
		case word == "type":
			e.typ = rest
		case word == "import":
			e.imports = append(e.imports, strings.Trim(rest, `" `))
		case word == "declare":
			e.declare = true
		case line[0] == '-' && e.after == "":
			e.old, changed = e.old+line[1:]+"\n", true
		case line[0] == '+' && e.after == "":
			e.new, changed = e.new+line[1:]+"\n", true
		case line[0] == ' ' && changed:
			e.after += line + "\n"
		case line[0] == ' ':
			e.before += line + "\n"
		default:
			return nil, fmt.Errorf("%s:%d: cannot read %q; each edit begins with its own line \"file PATH\"",
				source, i+1, line)
		}
	}
	if mutant != "" && e == nil {
		return nil, fmt.Errorf("%s: mutant %s has no edit", source, mutant)
	}
	return edits, nil
}

// names returns the sorted names of the mutants.
func names(edits []*edit) (all []string) {
	for _, e := range edits {
		all = append(all, e.mutant)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// checkTested fails for each mutant that no test beside its edits names.
func checkTested(root string, edits []*edit) error {
	tests, tested := map[string]string{}, map[string]bool{}
	for _, e := range edits {
		dir := filepath.Join(root, filepath.Dir(e.source))
		if _, read := tests[dir]; !read {
			text, err := readTests(dir)
			if err != nil {
				return err
			}
			tests[dir] = text
		}
		tested[e.mutant] = tested[e.mutant] || strings.Contains(tests[dir], strconv.Quote(e.mutant))
	}
	var errs []error
	for _, name := range names(edits) {
		if !tested[name] {
			errs = append(errs, fmt.Errorf("mutant %s: no test in the directory of its edits names it", name))
		}
	}
	return errors.Join(errs...)
}

// readTests returns the text of all test files in dir.
func readTests(dir string) (string, error) {
	paths, err := fs.Glob(os.DirFS(dir), "*_test.go")
	var all []byte
	for _, path := range paths {
		text, err := os.ReadFile(filepath.Join(dir, path))
		if err != nil {
			return "", err
		}
		all = append(all, text...)
	}
	return string(all), err
}
