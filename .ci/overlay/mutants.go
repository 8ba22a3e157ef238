package main

import (
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// switchPackage exists only in the overlay. It is not internal, because packages outside node have mutants too.
const switchPackage = `package mutated

import (
	"os"
	"slices"
	"sync/atomic"
)

var Names = %#v

var On [%d]atomic.Bool

// The trials select the mutant of a real process.
func init() {
	name := os.Getenv("TRIAL_MUTANT")
	if i := slices.Index(Names, name); i >= 0 {
		On[i].Store(true)
	} else if name != "" {
		panic("unknown mutant " + name + ": no *.mutants file has it")
	}
}
`

// switchHook is added to package mutant.
const switchHook = `package mutant

import "kai/mutated"

func init() {
	switches = map[string]switcher{}
	for i, name := range mutated.Names {
		switches[name] = &mutated.On[i]
	}
}
`

// mutate returns the files that add the mutants to the product, by their paths.
func mutate(root string, edits []*edit) (map[string]string, error) {
	all := names(edits)
	files := map[string]string{
		filepath.Join(root, "mutated/mutated.go"):                       fmt.Sprintf(switchPackage, all, len(all)),
		filepath.Join(root, "node/internal/test/mutant/switch_hook.go"): switchHook,
	}
	byFile := map[string][]*edit{}
	for _, e := range edits {
		byFile[e.file] = append(byFile[e.file], e)
	}
	var errs []error
	for _, file := range slices.Sorted(maps.Keys(byFile)) {
		path := filepath.Join(root, file)
		s, err := readSource(path)
		if err != nil {
			errs = append(errs, byFile[file][0].errorf("%v", err))
			continue
		}
		files[path], err = s.apply(byFile[file], all)
		errs = append(errs, err)
	}
	return files, errors.Join(errs...)
}

// wrapping surrounds a span of the source with a switch. The product's text is never removed, so that the code is
// unchanged while the switch is off, and so that edits can nest. It adds no line, which keeps stack traces right.
type wrapping struct {
	span
	prefix, suffix string
	edit           *edit
}

// apply returns the text of s with the edits.
func (s *source) apply(edits []*edit, mutants []string) (string, error) {
	var wrappings []wrapping
	var errs []error
	declarations := "\nvar _ = &mutated.On\n"
	imports := []string{"kai/mutated"}
	for _, e := range edits {
		imports = append(imports, e.imports...)
		if e.declare {
			declarations += e.new
			continue
		}
		w, err := s.wrap(e, fmt.Sprintf("mutated.On[%d].Load()", slices.Index(mutants, e.mutant)))
		if err != nil {
			errs = append(errs, e.errorf("%v", err))
			continue
		}
		wrappings = append(wrappings, w)
	}
	afterPackage := s.offset(s.syntax.Name.End())
	wrappings = append(wrappings, wrapping{span: span{afterPackage, afterPackage}, prefix: s.importClause(imports)})
	text, err := surround(s.text, wrappings)
	return text + declarations, errors.Join(append(errs, err)...)
}

// wrap locates an edit, and makes it depend on the condition on.
func (s *source) wrap(e *edit, on string) (wrapping, error) {
	at, err := s.find(e)
	if err != nil {
		return wrapping{}, err
	}
	w, faulty := wrapping{span: at, edit: e}, oneLine(e.new)
	list, first, next, isStatements := s.statements(at)
	switch {
	case at.from == at.to && faulty == "":
		err = errors.New("the edit changes nothing")
	case at.from == at.to && isStatements:
		w.prefix = fmt.Sprintf("; if %s { %s }; ", on, faulty)
	case at.from == at.to:
		err = errors.New("the context does not mark a place between statements")
	case isStatements:
		w.prefix, w.suffix = fmt.Sprintf("if %s { %s } else { ", on, faulty), " }"
		err = checkScope(list, first, next)
	case !s.isExpression(at) || faulty == "":
		err = errors.New("replace whole statements, or a whole expression by another")
	case e.typ != "":
		w.prefix, w.suffix = fmt.Sprintf("(func() %s { if %s { return %s }; return ", e.typ, on, faulty), " }())"
	default:
		w.prefix, w.suffix = fmt.Sprintf("(%s && (%s) || !%[1]s && (", on, faulty), "))"
	}
	return w, err
}

// importClause returns the text that imports those paths that the file lacks.
func (s *source) importClause(paths []string) (clause string) {
	slices.Sort(paths)
	for _, path := range slices.Compact(paths) {
		quoted := strconv.Quote(path)
		if !slices.ContainsFunc(s.syntax.Imports, func(i *ast.ImportSpec) bool { return i.Path.Value == quoted }) {
			clause += "; import " + quoted
		}
	}
	return clause
}

// surround inserts the prefixes and suffixes of the wrappings, which must be nested or disjoint.
func surround(text string, wrappings []wrapping) (string, error) {
	// At one place, insertions come first, and then the outer wrappings before the inner ones.
	slices.SortStableFunc(wrappings, func(a, b wrapping) int {
		return cmp.Or(a.from-b.from, min(a.to-a.from, 1)-min(b.to-b.from, 1), b.to-a.to)
	})
	var out strings.Builder
	var open []wrapping
	copied := 0
	closeUpTo := func(offset int) {
		for len(open) > 0 && open[len(open)-1].to <= offset {
			w := open[len(open)-1]
			out.WriteString(text[copied:w.to] + w.suffix)
			copied, open = w.to, open[:len(open)-1]
		}
		out.WriteString(text[copied:offset])
		copied = offset
	}
	for _, w := range wrappings {
		closeUpTo(w.from)
		if len(open) > 0 && w.to > open[len(open)-1].to {
			return "", w.edit.errorf("the edit partly overlaps one of %s", open[len(open)-1].edit.mutant)
		}
		out.WriteString(w.prefix)
		open = append(open, w)
	}
	closeUpTo(len(text))
	return out.String(), nil
}
