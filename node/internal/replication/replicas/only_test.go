package replicas

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
)

// The exceptions are prefixes of paths below node.
var (
	mayCompleteCalls = []string{
		"internal/replication/replicas/",
		"internal/wire/peer/", "internal/test/sim/", "internal/test/fleet/", // carry calls
		"internal/replication/quorum/", "internal/replication/replica/", // the request path, which does not allocate
		"internal/cluster/placement/writer.go", "internal/bucket/load/learn.go", // bulk writes to the local store
		"internal/cluster/topology/serve.go", "internal/cluster/query/query.go", // pass a reply on to the caller
	}
	mayUseRAndW = []string{
		"internal/replication/replicas/", "internal/base/ring/",
		"internal/test/sim/", "internal/test/fleet/", // check the rules independently
		// encode a quorum
		"internal/cluster/membership/meta.go", "internal/host/config/parse.go",
	}
)

// violation describes how n does this package's job, and returns the files that may.
func violation(n ast.Node) (what string, exceptions []string) {
	named := func(e ast.Expr, names ...string) bool {
		if s, ok := e.(*ast.SelectorExpr); ok {
			e = s.Sel
		}
		id, ok := e.(*ast.Ident)
		return ok && slices.Contains(names, id.Name)
	}
	switch n := n.(type) {
	case *ast.KeyValueExpr:
		if named(n.Key, "Completion") {
			return "completes a call; use replicas.Ask or replicas.Calls", mayCompleteCalls
		}
	case *ast.AssignStmt:
		if slices.ContainsFunc(n.Lhs, func(e ast.Expr) bool { return named(e, "Completion") }) {
			return "completes a call; use replicas.Ask or replicas.Calls", mayCompleteCalls
		}
	case *ast.SelectorExpr:
		if named(n, "R", "W") {
			return "uses R or W; use a replicas.Quorum", mayUseRAndW
		}
	case *ast.BinaryExpr: // comparing a count of replicas with N is no quorum
		if (n.Op == token.SUB || n.Op == token.QUO) && named(n.X, "N") {
			return "calculates with N; use a replicas.Quorum", mayUseRAndW
		}
	}
	return "", nil
}

func TestNoOtherClient(t *testing.T) {
	files, excepted := token.NewFileSet(), 0
	err := fs.WalkDir(os.DirFS("../../.."), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(files, "../../../"+path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for n := range ast.Preorder(file) {
			what, exceptions := violation(n)
			if slices.ContainsFunc(exceptions, func(prefix string) bool { return strings.HasPrefix(path, prefix) }) {
				excepted++
			} else if what != "" {
				t.Errorf("node/%s:%d %s", path, files.Position(n.Pos()).Line, what)
			}
		}
		return nil
	})
	if err != nil || excepted == 0 {
		t.Fatalf("found %d known uses: %v", excepted, err)
	}
}
