package sim

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Package member alone builds a node and dispatches its requests. A second wiring here would let the simulator pass
// while the deployed node fails.
func TestSimulatorHasNoWiringOfItsOwn(t *testing.T) {
	files, err := filepath.Glob("*.go")
	if err != nil || len(files) == 0 {
		t.Fatalf("no source files: %v", err)
	}
	positions := token.NewFileSet()
	for _, name := range files {
		file, err := parser.ParseFile(positions, name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		components := componentImports(file)
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.CallExpr:
				if pkg, function := qualified(n.Fun); components[pkg] && builds(pkg, function) {
					t.Errorf("%s: %s.%s builds a part of a node; wire it in package member, and use adjust",
						positions.Position(n.Pos()), pkg, function)
				}
			case *ast.CaseClause:
				if slices.ContainsFunc(n.List, namesMessageKind) {
					t.Errorf("%s: requests are dispatched by member.Member.Send", positions.Position(n.Pos()))
				}
			}
			return true
		})
	}
}

// componentImports returns the names under which a file imports the packages that a member is made of.
func componentImports(file *ast.File) map[string]bool {
	names := map[string]bool{}
	for _, spec := range file.Imports {
		path := strings.Trim(spec.Path.Value, `"`)
		name := filepath.Base(path)
		if !strings.HasPrefix(path, "kai/node/") ||
			slices.Contains([]string{"member", "record", "store", "memstore", "basefile"}, name) {
			continue // the store and its files are part of the environment
		}
		if spec.Name != nil {
			name = spec.Name.Name
		}
		names[name] = true
	}
	return names
}

func builds(pkg, function string) bool {
	return strings.HasPrefix(function, "New") ||
		slices.Contains([]string{"replica.OpenFence", "load.Load", "resume.Run"}, pkg+"."+function)
}

// qualified splits an expression of the form pkg.Name.
func qualified(e ast.Expr) (pkg, name string) {
	if selector, ok := e.(*ast.SelectorExpr); ok {
		if ident, ok := selector.X.(*ast.Ident); ok {
			return ident.Name, selector.Sel.Name
		}
	}
	return "", ""
}

// namesMessageKind reports whether an expression mentions call.Kind, or a kind that the replica does not answer.
func namesMessageKind(e ast.Expr) (found bool) {
	ast.Inspect(e, func(n ast.Node) bool {
		if e, ok := n.(ast.Expr); ok {
			pkg, name := qualified(e)
			found = found || pkg == "call" && name == "Kind" ||
				pkg == "message" && slices.Contains([]string{"Mutate", "Hints", "Changes", "Query"}, name)
		}
		return !found
	})
	return found
}
