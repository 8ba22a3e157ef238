package config

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

const (
	sourceDefault = "default"
	sourceEnv     = "env"
	sourceFile    = "file"
	sourceDerived = "derived"
)

// Agreement is the value of a setting's agree tag. It says whether nodes must agree on the setting, and what checks it.
type Agreement string

const (
	AgreeNo        Agreement = "no"        // nodes may differ
	AgreeFixed     Agreement = "fixed"     // package membership refuses a node that differs, and the chart a change
	AgreeBootstrap Agreement = "bootstrap" // package membership compares it, but only during a bootstrap
	AgreeValue     Agreement = "value"     // doctor compares the value
	AgreeID        Agreement = "id"        // doctor compares the key's public ID, which the node must add to its report
	AgreeContents  Agreement = "contents"  // doctor compares presence, and the digest from Credentials.Digests
	AgreePresence  Agreement = "presence"  // doctor compares only whether it is set
)

// Marked lists the variables that have one of the marks, in the order of Config.
func Marked(marks ...Agreement) []string {
	var names []string
	for _, field := range fields {
		if slices.Contains(marks, Agreement(field.Tag.Get("agree"))) {
			names = append(names, field.Tag.Get("env"))
		}
	}
	return names
}

// Setting describes the effective value of one variable.
type Setting struct {
	Name string `json:"name"`
	// Value in effect; masked if it is secret.
	Value string `json:"value"`
	// Source is default, env, file or derived.
	Source string `json:"source"`
	// Default is as a variable would be written; empty if there is none.
	Default string `json:"default"`
	Meaning string `json:"meaning"`
}

// Settings lists every variable, in the order of Config. Secrets are masked.
func (c Config) Settings() []Setting {
	var all []Setting
	c.BackupURL = c.PublicBackupURL()
	value := reflect.ValueOf(c)
	for _, field := range fields {
		name := field.Tag.Get("env")
		source := cmp.Or(c.sources[name], sourceDefault)
		if field.Name == "Advertise" && c.advertiseResolved {
			source = sourceDerived
		}
		all = append(all, Setting{
			Name: name, Value: fmt.Sprint(value.FieldByIndex(field.Index).Interface()), Source: source,
			Default: field.Tag.Get("envDefault"), Meaning: field.Tag.Get("means"),
		})
	}
	return all
}

// SettingsTable returns a Markdown table of all variables with their defaults and meanings.
func SettingsTable() string {
	var b strings.Builder
	b.WriteString("| variable | default | meaning |\n|---|---|---|\n")
	for _, s := range (Config{}).Settings() {
		def := "–"
		if s.Default != "" {
			def = "`" + s.Default + "`"
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", s.Name, def, s.Meaning)
	}
	return b.String()
}
