package config

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/caarlos0/env/v11"
)

// Fault describes one problem with a variable.
type Fault struct {
	// Variable and Value are as in the environment. A secret Value is masked.
	Variable, Value string
	// Problem says what is wrong, and Fix what to do.
	Problem, Fix string
}

func (f Fault) String() string {
	return fmt.Sprintf("%s=%q: %s; %s", f.Variable, f.Value, f.Problem, f.Fix)
}

// Error lists every invalid variable of an environment, sorted by name.
type Error struct{ Faults []Fault }

func (e *Error) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "configuration: %d invalid setting", len(e.Faults))
	if len(e.Faults) != 1 {
		b.WriteString("s")
	}
	for _, f := range e.Faults {
		b.WriteString("\n  " + f.String())
	}
	return b.String()
}

// Load builds a Config from environ. An empty variable counts as unset. Load reads secret files and checks whether
// paths exist, but writes nothing and does not use the network. Invalid settings are reported together in an *Error.
func Load(environ map[string]string) (Config, error) {
	l := newLoader(environ)
	if l.checkRunaways(); len(l.faults) > 0 { // before any other message can quote them
		return Config{}, l.failure()
	}
	l.checkNames()
	l.normalize()
	var c Config
	if err := l.parse(&c); err != nil {
		return Config{}, err
	}
	c.sources = l.sources
	c = c.WithBucketDefaults()
	l.sources = c.sources
	l.check(&c)
	if len(l.faults) > 0 {
		return Config{}, l.failure()
	}
	slices.SortStableFunc(l.warnings, byVariable)
	c.sources, c.warnings = l.sources, l.warnings
	c.deriveAdvertise()
	return c, nil
}

func byVariable(a, b Fault) int { return strings.Compare(a.Variable, b.Variable) }

func (l *loader) failure() error {
	slices.SortStableFunc(l.faults, byVariable)
	return &Error{l.faults}
}

// loader is the state of one Load.
type loader struct {
	environ          map[string]string // as given; never modified
	values           map[string]string // normalized
	sources          map[string]string
	faults, warnings []Fault
}

func newLoader(environ map[string]string) *loader {
	return &loader{environ: environ, values: map[string]string{}, sources: map[string]string{}}
}

// parse fills c from the normalized values. Values that do not parse become faults, not errors.
func (l *loader) parse(c *Config) error {
	err := env.ParseWithOptions(c, env.Options{Environment: l.values, FuncMap: parsers})
	all, ok := errors.AsType[env.AggregateError](err)
	if !ok {
		return err
	}
	for _, one := range all.Errors {
		failure, ok := errors.AsType[env.ParseError](one)
		if !ok {
			return one
		}
		field, _ := reflect.TypeFor[Config]().FieldByName(failure.Name)
		l.reject(field.Tag.Get("env"), failure.Err.Error())
	}
	return nil
}

// reject records an invalid value. The fix comes from the field's tag, unless problem ends in its own "; use ...".
func (l *loader) reject(variable, problem string) {
	if cause, fix := syntaxHint(l.values[variable]); cause != "" {
		l.rejectWith(variable, cause, fix)
		return
	}
	problem, fix, _ := strings.Cut(problem, "; use ")
	l.rejectWith(variable, problem, "use "+cmp.Or(fix, fieldOf(variable).Tag.Get("want")))
}

// rejectWith records the first fault of a variable. Later ones are usually its consequences.
func (l *loader) rejectWith(variable, problem, fix string) {
	if l.sources[variable] == sourceFile {
		variable, problem = variable+"_FILE", "the key in the file "+problem
	}
	if !slices.ContainsFunc(l.faults, func(f Fault) bool { return f.Variable == variable }) {
		l.faults = append(l.faults, Fault{variable, l.display(variable), problem, fix})
	}
}

func (l *loader) warn(variable, problem, fix string) {
	l.warnings = append(l.warnings, Fault{variable, l.display(variable), problem, fix})
}

// display returns a variable's value for a message.
func (l *loader) display(variable string) string {
	field := fieldOf(variable)
	if isSecret(field) || strings.HasSuffix(variable, "_FILE") && looksLikeKey(l.values[variable]) ||
		mayBeToken(variable, l.values[variable]) {
		return masked
	}
	if variable == "KAI_BACKUP_URL" {
		return MaskBucketURL(l.environ[variable])
	}
	return cmp.Or(l.environ[variable], field.Tag.Get("envDefault"))
}

func isSecret(field reflect.StructField) bool {
	return field.Type == reflect.TypeFor[Secret]() || field.Type == reflect.TypeFor[Secrets]() || isTokens(field)
}
