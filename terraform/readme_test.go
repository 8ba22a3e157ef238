package terraform

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestVariables holds the tables of variables and outputs in the README to the module.
func TestVariables(t *testing.T) {
	for _, cloud := range []string{"aws", "gcp"} {
		readme, err := os.ReadFile(filepath.Join(cloud, "README.md"))
		if err != nil {
			t.Fatal(err)
		}
		for file, kind := range map[string]string{"variables.tf": "variable", "outputs.tf": "output"} {
			source, err := os.ReadFile(filepath.Join(cloud, file))
			if err != nil {
				t.Fatal(err)
			}
			var has, told []string
			for _, m := range regexp.MustCompile(`(?m)^`+kind+` "([a-z0-9_]+)"`).FindAllSubmatch(source, -1) {
				has = append(has, string(m[1]))
			}
			section := regexp.MustCompile(`(?s)<!-- ` + kind + `s: begin -->(.*)<!-- ` + kind + `s: end -->`).FindSubmatch(readme)
			if section == nil {
				t.Fatalf("%s/README.md has no table of %ss", cloud, kind)
			}
			for _, m := range regexp.MustCompile("(?m)^\\| `([a-z0-9_]+)` \\|").FindAllSubmatch(section[1], -1) {
				told = append(told, string(m[1]))
			}
			slices.Sort(has)
			slices.Sort(told)
			if !slices.Equal(has, told) {
				t.Errorf("%s/README.md tells of the %ss %q, and there are %q", cloud, kind, told, has)
			}
		}
	}
}

// checkDocumented requires the README of a module to list exactly the resources that its examples plan.
func checkDocumented(t *testing.T, cloud string, p plan) {
	planned, listed := map[string]bool{}, map[string]bool{}
	for _, r := range p.Resources {
		if r.Mode == "managed" && strings.Contains(r.Address, "module.kai.") {
			planned[r.Type+"."+r.Name] = true
		}
	}
	names := regexp.MustCompile("`((?:aws|google|terraform)_\\w+\\.\\w+)`")
	for _, m := range names.FindAllStringSubmatch(read(t, cloud+"/README.md"), -1) {
		listed[m[1]] = true
		if !planned[m[1]] {
			t.Errorf("%s/README.md lists %s, which no example plans", cloud, m[1])
		}
	}
	for name := range planned {
		if !listed[name] {
			t.Errorf("%s/README.md does not list %s", cloud, name)
		}
	}
}
