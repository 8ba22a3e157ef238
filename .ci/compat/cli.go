package main

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// cli runs kai and returns its standard output.
type cli func(args ...string) ([]byte, error)

// addVariables records each variable and the value that it has in an empty environment.
func (f facts) addVariables(kai cli) error {
	out, err := kai("config", "-o", "json")
	if err != nil {
		return err
	}
	var settings []struct{ Name, Default, Value string }
	if err := json.Unmarshal(out, &settings); err != nil {
		return fmt.Errorf("kai config -o json: %w", err)
	}
	for _, s := range settings {
		f[s.Name] = fmt.Sprintf("default %q, in effect %q", s.Default, s.Value)
	}
	return nil
}

// flagLine matches a flag in cobra's help: shorthand, name, type and default.
var flagLine = regexp.MustCompile(
	`(?m)^  (?:(-\w), |    )(--[\w-]+)(?:\[=true\|false])?(?: (\S+))?  .*?(?:\(default ([^()]*)\))?$`)

// addCommands records the command at path, its flags and, recursively, whatever shell completion offers after it.
func (f facts) addCommands(kai cli, path ...string) error {
	name := strings.Join(append([]string{"kai"}, path...), " ")
	f[name] = ""
	help, err := kai(slices.Concat(path, []string{"--help"})...)
	if err != nil {
		return err
	}
	_, flags, _ := strings.Cut(string(help), "Flags:\n")
	for _, m := range flagLine.FindAllStringSubmatch(flags, -1) {
		f[name+" "+m[2]] = strings.TrimSpace(m[3] + " " + m[4])
		if m[1] != "" {
			f[name+" "+m[1]] = m[2]
		}
	}
	offered, err := kai(slices.Concat([]string{"__completeNoDesc"}, path, []string{""})...)
	if err != nil {
		return err
	}
	for word := range strings.FieldsSeq(string(offered)) {
		if word[0] == ':' || word[0] == '-' || word == "help" || slices.Contains(path, word) {
			continue
		}
		if err := f.addCommands(kai, slices.Concat(path, []string{word})...); err != nil {
			return err
		}
	}
	return nil
}
