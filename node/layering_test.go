package node

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// layer is a set of folders, each with all that lies below it. DESIGN.md has the picture.
type layer struct {
	name    string
	folders string
	// separate means that the folders do not import each other.
	separate bool
}

// layers are ordered from the bottom up. Apart from its tests, a package imports nothing from a higher layer.
var layers = []layer{
	{name: "base", folders: "node/internal/base node/durable node/record"},
	{name: "libraries", separate: true, folders: "node/console backup discovery"},
	{name: "wire", folders: "node/internal/wire"},
	{name: "storage", folders: "node/internal/storage"},
	{name: "replication", folders: "node/internal/replication"},
	{name: "cluster", folders: "node/internal/cluster"},
	{name: "bucket", folders: "node/internal/bucket"},
	{name: "lifecycle", folders: "node/internal/lifecycle"},
	{name: "frontend", folders: "node/internal/frontend"},
	{name: "host", folders: "node/internal/host"},
	{name: "ops", folders: "node/internal/ops"},
	{name: "member", folders: "node/internal/member"},
	{name: "process", folders: "node"},
	{name: "commands", folders: "node/internal/cli telemetry"},
	{name: "programs", separate: true, folders: "node/cmd/kai node/internal/tools/packaging node/internal/tools/prove"},
	{name: "tests", folders: "node/internal/test node/e2e node/cmd/kaibench " +
		"backup/buckettest discovery/cloudtest docs terraform"},
}

// core packages reach each other only through the interfaces that they declare.
var core = strings.Fields(`backup discovery node/internal/wire/peer node/internal/storage/store
	node/internal/replication/quorum node/internal/replication/replica node/internal/replication/repair
	node/internal/cluster/placement node/internal/cluster/membership node/internal/frontend/memcache`)

func isIn(name, folder string) bool { return name == folder || strings.HasPrefix(name, folder+"/") }

// place returns the innermost listed folder of a package and the height of its layer, or -1 if it is in none.
func place(name string) (folder string, height int) {
	height = -1
	for i, l := range layers {
		for f := range strings.FieldsSeq(l.folders) {
			if (name == f || f != "node" && isIn(name, f)) && len(f) > len(folder) {
				folder, height = f, i
			}
		}
	}
	return folder, height
}

// forbidden returns the rule against an import, or nothing. name is relative to the module.
func forbidden(name, imported string) string {
	const badger = "github.com/dgraph-io/badger/v4"
	target, own := strings.CutPrefix(imported, "kai/")
	from, height := place(name)
	to, targetHeight := place(target)
	switch {
	case imported == "github.com/caarlos0/env/v11" && name != "node/internal/host/config":
		return "only package config parses the environment"
	case name == "node/internal/storage/basefile" && (imported == badger+"/fb" || imported == badger+"/y"):
		return "" // base files share Badger's file format, and these pure functions encode an index and a filter
	case strings.HasPrefix(imported, "github.com/dgraph-io/") && name != "node/internal/storage/badgertable":
		return "only package badgertable knows Badger"
	case !own:
		return ""
	case targetHeight > height:
		return "the layer " + layers[targetHeight].name + " lies above " + layers[height].name
	case targetHeight == height && layers[height].separate && from != to:
		return "the packages of the layer " + layers[height].name + " do not import each other"
	case slices.Contains(core, name) && slices.Contains(core, target):
		return "the core packages do not import each other"
	}
	return ""
}

func TestImportsPointDownward(t *testing.T) {
	out, err := exec.CommandContext(t.Context(),
		"go", "list", "-e", "-f", `{{.ImportPath}} {{join .Imports " "}}`, "kai/...").Output()
	if err != nil || len(out) == 0 {
		t.Fatalf("go list printed %q: %v", out, err)
	}
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		name := strings.TrimPrefix(fields[0], "kai/")
		if _, height := place(name); height < 0 {
			t.Errorf("%s is in no layer: move it into one of the folders in node/DESIGN.md", name)
			continue
		}
		for _, imported := range fields[1:] {
			if rule := forbidden(name, imported); rule != "" {
				t.Errorf("%s imports %s, but %s", name, imported, rule)
			}
		}
	}
}

func TestLayeringRulesForbid(t *testing.T) {
	for name, imports := range map[string][]string{
		"node/internal/replication/replica": {"kai/node/internal/storage/store", "kai/node/internal/cluster"},
		"node/internal/storage/store":       {"github.com/dgraph-io/badger/v4", "github.com/caarlos0/env/v11"},
		"node/internal/base/beat":           {"kai/node/internal/replication/pace"},
		"node/internal/bucket/archive":      {"kai/node/internal/lifecycle/seal", "kai/node/internal/member"},
		"node":                              {"kai/node/internal/cli/datactl", "kai/telemetry"},
		"node/cmd/kai":                      {"kai/node/internal/test/mutant", "kai/backup/buckettest"},
	} {
		if i := slices.IndexFunc(imports, func(s string) bool { return forbidden(name, s) == "" }); i >= 0 {
			t.Errorf("%s may import %s", name, imports[i])
		}
	}
}
