package config

import (
	"cmp"
	"fmt"
	"os"
	"os/user"
	"strings"
)

// path resolves a path that no shell has processed. Earlier releases took such a path literally, so the literal one
// wins if it is in use. Otherwise the result is the path that was meant, or fallback if that is empty.
func (l *loader) path(variable, literal, fallback string, inUse func(string) bool) string {
	intended, err := l.expand(cmp.Or(Clean(literal), fallback))
	cause, fix := syntaxHint(intended)
	if cause != "" && (intended == literal || !inUse(intended)) {
		// A comment or a lone quote can be part of a real name. Drop it only if that leads to existing data.
		if bare := trim(strings.Trim(inlineComment.ReplaceAllString(intended, ""), quotes)); bare != "" {
			if bare, err := l.expand(bare); err == nil && inUse(bare) {
				intended, cause = bare, ""
			}
		}
	}
	switch {
	case inUse(literal):
		if intended != literal {
			l.warn(variable, fmt.Sprintf("using the literal path %q, which already holds data, instead of %q",
				literal, intended), "stop the node and move the data before you correct the setting")
		}
		return literal
	case err != nil:
		l.rejectWith(variable, err.Error(), "use an absolute path")
	case cause != "" && !exists(intended):
		l.rejectWith(variable, "is ambiguous: it "+cause, fix+", or create the path first if that is its real name")
	case intended != literal:
		l.warn(variable, fmt.Sprintf("using the path %q", intended), "set exactly that path to confirm")
	}
	return intended
}

// pemPath resolves the path of a PEM file in place. It rejects, without showing it, PEM text that was set instead.
func (l *loader) pemPath(variable string, path *string) {
	if strings.Contains(*path, "-----") {
		l.faults = append(l.faults, Fault{variable, masked, "holds PEM text", "use the path of a PEM file"})
	} else if *path != "" {
		*path = l.path(variable, l.environ[variable], "", exists)
	}
}

// expand replaces a leading ~ or ~user, and references to variables that are set.
func (l *loader) expand(path string) (string, error) {
	path = variableRef.ReplaceAllStringFunc(path, func(ref string) string {
		return cmp.Or(Clean(l.environ[strings.Trim(ref, "${}()")]), ref)
	})
	if !strings.HasPrefix(path, "~") {
		return path, nil
	}
	first, _, _ := strings.Cut(path, "/")
	home := l.home(first[1:])
	if home == "" {
		return path, fmt.Errorf("the home directory for %q is unknown", first)
	}
	return home + path[len(first):], nil
}

// home returns the home directory of the named user, or of the current one if name is empty.
func (l *loader) home(name string) string {
	lookup := user.Current
	if name != "" {
		lookup = func() (*user.User, error) { return user.Lookup(name) }
	} else if home := Clean(l.environ["HOME"]); home != "" {
		return home
	}
	if u, err := lookup(); err == nil {
		return u.HomeDir
	}
	return ""
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func hasEntries(dir string) bool {
	entries, _ := os.ReadDir(dir)
	return len(entries) > 0
}
