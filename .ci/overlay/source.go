package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"os"
	"slices"
	"strings"
)

// source is a Go file in which edits are located.
type source struct {
	text   string
	syntax *ast.File
	words  []word
}

// span is a range of byte offsets.
type span struct{ from, to int }

// word is a token of Go.
type word struct {
	text   string
	offset int
}

const lineEnd = "\n" // the text of a semicolon that the scanner has inserted

func readSource(path string) (*source, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	syntax, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
	return &source{text: string(text), syntax: syntax, words: significant(string(text))}, err
}

func (s *source) offset(p token.Pos) int { return int(p - s.syntax.FileStart) }

func (s *source) span(n ast.Node) span { return span{s.offset(n.Pos()), s.offset(n.End())} }

// scan returns the tokens of text, without comments.
func scan(text string) (words []word) {
	var s scanner.Scanner
	file := token.NewFileSet().AddFile("", -1, len(text))
	s.Init(file, []byte(text), nil, 0)
	for {
		position, kind, literal := s.Scan()
		if kind == token.EOF {
			return words
		}
		words = append(words, word{cmp.Or(literal, kind.String()), file.Offset(position)})
	}
}

// significant returns the tokens of text that do not depend on where its lines end.
func significant(text string) []word {
	return slices.DeleteFunc(scan(text), func(w word) bool { return w.text == lineEnd })
}

// oneLine joins the lines of Go code.
func oneLine(text string) string {
	var parts []string
	for _, w := range scan(text) {
		if w.text == lineEnd {
			w.text = ";"
		}
		parts = append(parts, w.text)
	}
	return strings.TrimSuffix(strings.Join(parts, " "), " ;")
}

// find returns the span of an edit's old text. If that is empty, the span lies just before the next token.
func (s *source) find(e *edit) (span, error) {
	before, old := significant(e.before), significant(e.old)
	wanted := slices.Concat(before, old, significant(e.after))
	var found []span
	for i := 0; i+len(wanted) <= len(s.words) && i+len(before) < len(s.words); i++ {
		same := slices.EqualFunc(wanted, s.words[i:i+len(wanted)], func(a, b word) bool { return a.text == b.text })
		if !same || e.function != "" && !s.inFunction(e.function, s.words[i].offset) {
			continue
		}
		at := span{s.words[i+len(before)].offset, s.words[i+len(before)].offset}
		if len(old) > 0 {
			last := s.words[i+len(before)+len(old)-1]
			at.to = last.offset + len(last.text)
		}
		found = append(found, at)
	}
	if len(found) != 1 {
		return span{}, fmt.Errorf("the edit matches %d places instead of one; adapt it to the source", len(found))
	}
	return found[0], nil
}

func (s *source) inFunction(name string, offset int) bool {
	return slices.ContainsFunc(s.syntax.Decls, func(d ast.Decl) bool {
		f, ok := d.(*ast.FuncDecl)
		return ok && f.Name.Name == name && s.span(f).from <= offset && offset < s.span(f).to
	})
}

func (s *source) isExpression(at span) bool {
	for n := range ast.Preorder(s.syntax) {
		if _, ok := n.(ast.Expr); ok && s.span(n) == at {
			return true
		}
	}
	return false
}

// statements reports whether a span is list[first:next] of some list of statements. An empty span is at a boundary.
func (s *source) statements(at span) (list []ast.Stmt, first, next int, ok bool) {
	for n := range ast.Preorder(s.syntax) {
		switch n := n.(type) {
		case *ast.BlockStmt:
			list = n.List
			if end := s.offset(n.Rbrace); at == (span{end, end}) {
				return list, len(list), len(list), true
			}
		case *ast.CaseClause:
			list = n.Body
		case *ast.CommClause:
			list = n.Body
		default:
			continue
		}
		first = slices.IndexFunc(list, func(st ast.Stmt) bool { return s.span(st).from == at.from })
		last := slices.IndexFunc(list, func(st ast.Stmt) bool { return s.span(st).to == at.to })
		if first >= 0 && at.from == at.to {
			return list, first, first, true
		}
		if first >= 0 && last >= first {
			return list, first, last + 1, true
		}
	}
	return nil, 0, 0, false
}

// checkScope fails if list[first:next] would behave differently in a block of its own: a name that it declares could
// then refer to another variable in the statements after it, or in a closure before it.
func checkScope(list []ast.Stmt, first, next int) error {
	declared := map[string]bool{}
	for _, st := range list[first:next] {
		for _, name := range declares(st) {
			declared[name] = name != "_"
		}
	}
	var outside []ast.Node
	for _, st := range list[:first] {
		for n := range ast.Preorder(st) {
			if _, ok := n.(*ast.FuncLit); ok {
				outside = append(outside, n)
			}
		}
	}
	for _, st := range list[next:] {
		outside = append(outside, st)
	}
	for _, root := range outside {
		for n := range ast.Preorder(root) {
			if id, ok := n.(*ast.Ident); ok && declared[id.Name] {
				return fmt.Errorf("the old statements declare %s, which is used outside them; "+
					"insert an assignment after them instead", id.Name)
			}
		}
	}
	return nil
}

// declares returns the names of the variables and constants that a statement declares in its block.
func declares(st ast.Stmt) (names []string) {
	if a, ok := st.(*ast.AssignStmt); ok && a.Tok == token.DEFINE {
		for _, left := range a.Lhs {
			names = append(names, left.(*ast.Ident).Name)
		}
	}
	if d, ok := st.(*ast.DeclStmt); ok {
		for _, spec := range d.Decl.(*ast.GenDecl).Specs {
			if v, ok := spec.(*ast.ValueSpec); ok {
				for _, id := range v.Names {
					names = append(names, id.Name)
				}
			}
		}
	}
	return names
}
