package config

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"text/template"

	"kai/node/internal/test/reference"
)

// listedDefault is the default that the reference shows for a variable. It is empty if setting the variable to the
// default in its tag differs from leaving it unset.
func listedDefault(variable, tagged string) string {
	explicit := Config{CacheBytes: defaultCacheBytes, sources: map[string]string{variable: sourceEnv}}
	if tagged == "" || explicit.CacheIsSet() || explicit.TraceRatioIsSet() {
		return ""
	}
	return "`" + tagged + "`"
}

func TestConfigurationReference(t *testing.T) {
	listed := map[string]bool{}
	// table lists the variables that match one of the patterns and are not in an earlier table.
	table := func(patterns string) string {
		var rows strings.Builder
		rows.WriteString("| Variable | Default | Meaning | Values |\n|---|---|---|---|\n")
		for pattern := range strings.FieldsSeq(patterns) {
			before := len(listed)
			for _, field := range fields {
				name, tag := field.Tag.Get("env"), field.Tag.Get
				if matches, _ := path.Match(pattern, name); matches && !listed[name] {
					listed[name] = true
					fmt.Fprintf(&rows, "| `%s` | %s | %s | %s |\n",
						name, listedDefault(name, tag("envDefault")), tag("means"), tag("want"))
				}
			}
			if len(listed) == before {
				t.Errorf("%s in reference.tmpl adds no variable", pattern)
			}
		}
		return rows.String()
	}
	source := template.New("reference.tmpl").Funcs(template.FuncMap{"table": table})
	var page strings.Builder
	if err := template.Must(source.ParseFiles("testdata/reference.tmpl")).Execute(&page, nil); err != nil {
		t.Fatal(err)
	}
	if missing := slices.DeleteFunc(variables(), func(name string) bool { return listed[name] }); len(missing) > 0 {
		t.Errorf("add %v to a table in reference.tmpl", missing)
	}
	reference.Check(t, "../../../../docs/reference/configuration.md", page.String())
}
