package config

import (
	"fmt"
	"reflect"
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

func TestEverySettingSaysWhetherNodesMustAgree(t *testing.T) {
	marks := []Agreement{AgreeNo, AgreeFixed, AgreeBootstrap, AgreeValue, AgreeID, AgreeContents, AgreePresence}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[Config]()) {
		switch mark := Agreement(field.Tag.Get("agree")); {
		case field.IsExported() && !slices.Contains(marks, mark):
			t.Errorf("Config.%s needs an agree tag with one of %q", field.Name, marks)
		case mark == AgreeValue && isSecret(field):
			t.Errorf("Config.%s is secret, so nodes cannot compare its value", field.Name)
		}
	}
}

func TestConfigurationReference(t *testing.T) {
	listed := map[string]bool{}
	table := func(topic string) string {
		var rows strings.Builder
		rows.WriteString("| Variable | Default | Meaning | Values |\n|---|---|---|---|\n")
		for _, field := range fields {
			if name, tag := field.Tag.Get("env"), field.Tag.Get; tag("topic") == topic {
				listed[name] = true
				fmt.Fprintf(&rows, "| `%s` | %s | %s | %s |\n",
					name, listedDefault(name, tag("envDefault")), tag("means"), tag("want"))
			}
		}
		if !strings.Contains(rows.String(), prefix) {
			t.Errorf("no setting has the topic %s of reference.tmpl", topic)
		}
		return rows.String()
	}
	agreeing := func(mark Agreement) string { return "`" + strings.Join(Marked(mark), "`, `") + "`" }
	source := template.New("reference.tmpl").Funcs(template.FuncMap{"table": table, "agreeing": agreeing})
	var page strings.Builder
	if err := template.Must(source.ParseFiles("testdata/reference.tmpl")).Execute(&page, nil); err != nil {
		t.Fatal(err)
	}
	if missing := slices.DeleteFunc(variables(), func(name string) bool { return listed[name] }); len(missing) > 0 {
		t.Errorf("%v need a topic tag that names a table in reference.tmpl", missing)
	}
	reference.Check(t, "../../../../docs/reference/configuration.md", page.String())
}
