package config

import (
	"cmp"
	"fmt"
	"reflect"
	"strings"
)

const (
	sourceDefault = "default"
	sourceEnv     = "env"
	sourceFile    = "file"
	sourceDerived = "derived"
)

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
