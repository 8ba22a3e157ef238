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
	{name: "base", folders: "node/internal/base node/clock node/durable node/rawio node/ring node/record node/message"},
	{name: "storage", folders: "node/internal/storage"},
	{name: "contract", folders: "node/internal/contract"},
	{name: "security", folders: "node/internal/security"},
	{name: "console", folders: "node/console"},
	{name: "users", folders: "node/internal/security/users"},
	{name: "flight", folders: "node/flight"},
	{name: "core", separate: true, folders: "node/memcache node/quorum node/replica node/store node/placement " +
		"node/repair node/peer node/membership backup discovery"},
	{name: "components", folders: "node/internal/data node/internal/bucket node/internal/lifecycle " +
		"node/internal/ops node/internal/host"},
	{name: "member", folders: "node/internal/member"},
	{name: "process", folders: "node"},
	{name: "commands", folders: "node/internal/cli telemetry"},
	{name: "programs", separate: true, folders: "node/cmd/kai node/internal/packaging node/internal/prove"},
	{name: "tests", folders: "node/internal/test node/nodetest node/e2e node/cmd/kaibench " +
		"backup/buckettest discovery/cloudtest docs terraform"},
}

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
	case from == "node/internal/bucket" && to == "node/internal/lifecycle":
		return "the lifecycle lies above the bucket"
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
		"node/replica":                 {"kai/node/store", "kai/node/internal/data/cluster"},
		"node/store":                   {"github.com/dgraph-io/badger/v4", "github.com/caarlos0/env/v11"},
		"node/internal/base/beat":      {"kai/node/internal/contract/pace"},
		"node/internal/bucket/archive": {"kai/node/internal/lifecycle/seal", "kai/node/internal/member"},
		"node":                         {"kai/node/internal/cli/datactl", "kai/telemetry"},
		"node/cmd/kai":                 {"kai/node/internal/test/mutant", "kai/backup/buckettest"},
	} {
		if i := slices.IndexFunc(imports, func(s string) bool { return forbidden(name, s) == "" }); i >= 0 {
			t.Errorf("%s may import %s", name, imports[i])
		}
	}
}
