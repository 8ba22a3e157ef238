package config

import (
	"strings"
	"testing"
	"text/template"

	"kai/node/internal/reference"
)

func TestConfigurationReference(t *testing.T) {
	var page strings.Builder
	if err := template.Must(template.ParseFiles("testdata/reference.tmpl")).Execute(&page, fields); err != nil {
		t.Fatal(err)
	}
	reference.Check(t, "../../../../docs/reference/configuration.md", page.String())
}
