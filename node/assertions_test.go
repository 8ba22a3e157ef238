package node

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// asksForAbility reports whether n is a type assertion or a type switch, other than for a number from JSON or a
// value from a sync.Pool.
func asksForAbility(n ast.Node) bool {
	assertion, ok := n.(*ast.TypeAssertExpr)
	if !ok || assertion.Type != nil && types.ExprString(assertion.Type) == "float64" {
		return false
	}
	_, concrete := assertion.Type.(*ast.StarExpr)
	if call, ok := assertion.X.(*ast.CallExpr); ok && concrete {
		method, ok := call.Fun.(*ast.SelectorExpr)
		return !ok || method.Sel.Name != "Get"
	}
	return true
}

// An assertion that fails turns a feature off without an error from the compiler.
func TestCorePackagesAssertNoTypes(t *testing.T) {
	positions, found := token.NewFileSet(), 0
	for _, dir := range []string{
		"replication/replica", "replication/repair", "replication/quorum", "storage/store", "cluster/placement",
		"lifecycle/drain",
	} {
		paths, err := filepath.Glob("internal/" + dir + "/*.go")
		if err != nil || len(paths) == 0 {
			t.Fatalf("no source in node/internal/%s: %v", dir, err)
		}
		for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
			file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			for n := range ast.Preorder(file) {
				switch {
				case !asksForAbility(n):
				case filepath.ToSlash(path) == "internal/storage/store/concrete.go":
					found++
				default:
					t.Errorf("%s asserts a type: add the method to the interface", positions.Position(n.Pos()))
				}
			}
		}
	}
	if found == 0 {
		t.Error("the test has not found the assertions of store/concrete.go")
	}
}
