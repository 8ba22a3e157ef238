package contract

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestRequire(t *testing.T) {
	type options struct {
		Guard, Hint func()
		Disk        io.Reader
		Limit       int
	}
	refusal := func(o options) (r any) {
		defer func() { r = recover() }()
		Require(o, "Hint")
		return nil
	}
	guard, disk := func() {}, strings.NewReader("")
	for want, o := range map[any]options{
		nil:                                  {Guard: guard, Disk: disk},
		"contract.options.Guard is required": {Disk: disk},
		"contract.options.Disk is required":  {Guard: guard},
	} {
		if got := refusal(o); got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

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
func TestOnlyAdaptersAssertTypes(t *testing.T) {
	positions, adapted := token.NewFileSet(), 0
	for _, dir := range []string{"replica", "repair", "quorum", "store", "placement", "internal/lifecycle/drain"} {
		paths, err := filepath.Glob("../../" + dir + "/*.go")
		if err != nil || len(paths) == 0 {
			t.Fatalf("no source in node/%s: %v", dir, err)
		}
		for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
			file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			for n := range ast.Preorder(file) {
				switch {
				case !asksForAbility(n):
				case filepath.Base(path) == "adapt.go":
					adapted++
				default:
					t.Errorf("%s asserts a type: add the method to the dependency's contract, and its substitute "+
						"to adapt.go", positions.Position(n.Pos()))
				}
			}
		}
	}
	if adapted == 0 {
		t.Error("the test has not found the assertions of the adapters")
	}
}
