package config

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/agnivade/levenshtein"
)

const prefix = "KAI_"

// fields are the fields of Config that have a variable, in order.
var fields = slices.DeleteFunc(reflect.VisibleFields(reflect.TypeFor[Config]()),
	func(f reflect.StructField) bool { return f.Tag.Get("env") == "" })

func fieldOf(variable string) reflect.StructField {
	return fields[slices.Index(variables(), variable)]
}

func variables() []string {
	var names []string
	for _, field := range fields {
		names = append(names, field.Tag.Get("env"))
	}
	return names
}

// foreign matches the variables that Kubernetes injects for a service named kai or kai-*, and those of the
// end-to-end tests.
var foreign = regexp.MustCompile(`^KAI_(E2E(_[A-Z0-9_]+)?|([A-Z0-9_]+_)?` +
	`(SERVICE_HOST|SERVICE_PORT(_[A-Z0-9_]+)?|PORT_[0-9]+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?))$`)

// isForeign counts KAI_PORT only with a URL as its value. With a number, the user meant KAI_LISTEN.
func isForeign(name, value string) bool {
	return foreign.MatchString(name) || strings.HasSuffix(name, "_PORT") && strings.Contains(value, "://")
}

// checkNames rejects unknown variables, because a misspelled name would silently select the default.
func (l *loader) checkNames() {
	const hidden = "…" // the value may be a secret
	names := variables()
	for name, value := range l.environ {
		intended := strings.ToUpper(strings.TrimPrefix(trim(name), "export "))
		switch {
		case slices.Contains(names, name) || isForeign(name, value):
		case strings.HasPrefix(name, prefix):
			fix := "`kai config` lists all variables"
			if like := nearest(intended, names); like != "" {
				fix = "did you mean " + like + "? " + fix
			}
			l.faults = append(l.faults, Fault{name, hidden, "there is no such variable", fix})
		case slices.Contains(names, intended):
			l.warnings = append(l.warnings, Fault{intended, hidden, fmt.Sprintf("ignored because its name is %+q", name),
				"spell the name in upper case, and save env files without a byte order mark"})
		}
	}
}

// nearest returns the first of names that extends name, or else the one with the smallest edit distance. It returns
// "" if more than a third of name would have to change.
func nearest(name string, names []string) string {
	if len(name) > 64 {
		name = name[:64]
	}
	best, least := "", 1+(len(name)-len(prefix))/3
	for _, candidate := range names {
		if strings.HasPrefix(candidate, name+"_") {
			return candidate
		}
		if d := levenshtein.ComputeDistance(name, candidate); d < least {
			best, least = candidate, d
		}
	}
	return best
}
