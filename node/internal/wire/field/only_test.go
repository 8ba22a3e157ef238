package field_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// mayUse has the reused fields, each with the code that needs its plain meaning: see the package's comment. All paths
// are prefixes below node.
var mayUse = map[string][]string{
	"Request.Digest": nil,
	"Request.Next":   nil,
	"Request.Before": nil,
	"Request.Key": {
		"internal/replication/quorum/", "internal/replication/replica/", "internal/wire/peer/slots.go",
		"internal/cluster/placement/writer.go", "internal/replication/repair/heal_lost.go",
		"internal/replication/repair/pull.go",
		"internal/replication/repair/take.go", "internal/bucket/load/",
		"internal/frontend/keyspace/era_register.go",
		"internal/frontend/keyspace/keyspace.go", "internal/frontend/keyspace/predict.go",
	},
	"Request.Ballot": {
		"internal/replication/quorum/fence.go", "internal/replication/quorum/mutate.go",
		"internal/replication/quorum/ordered.go", "internal/replication/quorum/vote_count.go",
		"internal/replication/quorum/vote.go",
		"internal/replication/quorum/wide.go", "internal/replication/repair/heal_lost.go",
		"internal/replication/replica/hold.go", "internal/replication/replica/replica.go",
		"internal/replication/replica/vote.go",
		"internal/replication/replica/wide.go", "internal/replication/quorum/ordered_rivals.go",
	},
	"Request.Configuration": {
		"internal/cluster/topology/table.go", "internal/cluster/placement/move.go",
		"internal/cluster/placement/places.go", "internal/replication/quorum/coordinator.go",
		"internal/replication/replica/replica.go", "internal/replication/replica/vote.go",
	},
	"Reply.Ballot": {
		"internal/frontend/keyspace/predict.go", "internal/replication/quorum/era.go",
		"internal/replication/quorum/fence.go",
		"internal/replication/quorum/read.go", "internal/replication/quorum/round.go",
		"internal/replication/quorum/sticky.go", "internal/replication/quorum/wide.go",
		"internal/replication/repair/heal_lost.go",
		"internal/replication/repair/take.go", "internal/replication/replica/invariants.go",
		"internal/replication/replica/read.go", "internal/replication/replica/vote.go",
		"internal/replication/quorum/ordered_rivals.go",
	},
	"Op.Delta": {
		"record/op.go", "internal/frontend/memcache/binary.go", "internal/frontend/memcache/meta.go",
		"internal/frontend/memcache/parse.go",
	},
	"Reply.Recorded": {"internal/replication/quorum/dispatch.go", "internal/replication/quorum/forwarded.go"},
	"Reply.Result": {
		"internal/replication/quorum/dispatch.go", "internal/replication/quorum/forwarded.go",
		"internal/replication/replicas/ask.go",
	},
}

// homes has the package of each type in mayUse.
var homes = map[string]string{
	"Request": "kai/node/internal/wire/message", "Reply": "kai/node/internal/wire/message", "Op": "kai/node/record",
}

// definers give the fields their meanings.
var definers = []string{"internal/wire/message/", "internal/wire/field/"}

func TestReusedFieldsHaveNames(t *testing.T) {
	s, needed := loadMember(t), map[string]bool{}
	for _, u := range s.uses {
		within := func(prefix string) bool { return strings.HasPrefix(u.file, prefix) }
		i := slices.IndexFunc(mayUse[u.field], within)
		switch {
		case slices.ContainsFunc(definers, within):
		case i < 0 || u.converted:
			t.Errorf("node/%s:%d uses %s, which has several meanings; use package field", u.file, u.line, u.field)
		default:
			needed[u.field+mayUse[u.field][i]] = true
		}
	}
	for name, prefixes := range mayUse {
		for _, prefix := range prefixes {
			if !needed[name+prefix] {
				t.Errorf("node/%s does not use %s: remove it from mayUse", prefix, name)
			}
		}
	}

	s.uses = nil
	s.check(t, "kai/node/sample", s.parse(t, "sample.go", `package sample
		import ("kai/node/internal/wire/message"; "kai/node/internal/base/ring")
		func f(call *message.Call, item message.Item, c ring.Configuration) {
			_, _, _ = message.Request{Next: call.Reply.Ballot}, call.Digest, ring.NodeID(call.Key)
			_, _ = item.Digest, c.Next
		}`))
	if len(s.uses) != 4 || !s.uses[3].converted {
		t.Errorf("the scan of a sample with four uses finds %+v", s.uses)
	}
}

// rawUse is a place that names one of the fields of mayUse.
type rawUse struct {
	field, file string
	line        int
	// converted says that a Key is converted to or from a string, as an ID or a topic would be.
	converted bool
}

// source type-checks packages, because many other types have fields named Key, Next or Ballot.
type source struct {
	files    *token.FileSet
	packages map[string]*types.Package
	fields   map[types.Object]string
	uses     []rawUse
}

// loadMember scans package node and all that it imports. It skips other modules, which would take long, and therefore
// ignores type errors.
func loadMember(t *testing.T) *source {
	const format = `{{if or .Standard .Module.Main}}{{.ImportPath}}|{{.Dir}}|{{join .GoFiles "|"}}{{end}}`
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", format, "kai/node").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	s := &source{files: token.NewFileSet(), packages: map[string]*types.Package{}, fields: map[types.Object]string{}}
	for line := range strings.Lines(string(out)) { // each package follows its imports
		words := strings.Split(strings.TrimSpace(line), "|")
		var files []*ast.File
		for _, name := range words[2:] {
			files = append(files, s.parse(t, filepath.Join(words[1], name), nil))
		}
		s.check(t, words[0], files...)
	}
	return s
}

func (s *source) parse(t *testing.T, name string, text any) *ast.File {
	file, err := parser.ParseFile(s.files, name, text, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// Import implements types.Importer.
func (s *source) Import(name string) (*types.Package, error) {
	if name == "unsafe" {
		return types.Unsafe, nil
	}
	if p := s.packages[name]; p != nil {
		return p, nil
	}
	return nil, fmt.Errorf("%s is skipped", name)
}

// check adds a package and its uses.
func (s *source) check(t *testing.T, name string, files ...*ast.File) {
	own := strings.HasPrefix(name, "kai/")
	config := types.Config{Importer: s, IgnoreFuncBodies: !own, Error: func(error) {}}
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}, Types: map[ast.Expr]types.TypeAndValue{}}
	s.packages[name], _ = config.Check(name, s.files, files, info)
	for full := range mayUse {
		owner, member, _ := strings.Cut(full, ".")
		if name != homes[owner] {
			continue
		}
		p := s.packages[name]
		object, _, _ := types.LookupFieldOrMethod(p.Scope().Lookup(owner).Type(), false, p, member)
		if object == nil {
			t.Fatalf("%s has no %s", name, full)
		}
		s.fields[object] = full
	}
	for _, file := range files {
		if own {
			s.scan(strings.TrimPrefix(name+"/", "kai/node/"), file, info)
		}
	}
}

func (s *source) scan(folder string, file *ast.File, info *types.Info) {
	isConversion := func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		return ok && info.Types[call.Fun].IsType()
	}
	ast.PreorderStack(file, nil, func(n ast.Node, outer []ast.Node) bool {
		id, ok := n.(*ast.Ident)
		if !ok || s.fields[info.Uses[id]] == "" {
			return true
		}
		at := s.files.Position(id.Pos())
		u := rawUse{field: s.fields[info.Uses[id]], file: path.Join(folder, filepath.Base(at.Filename)), line: at.Line}
		if u.field == "Request.Key" {
			pair, inLiteral := outer[len(outer)-1].(*ast.KeyValueExpr)
			u.converted = isConversion(outer[len(outer)-2]) || inLiteral && isConversion(pair.Value)
		}
		s.uses = append(s.uses, u)
		return true
	})
}
