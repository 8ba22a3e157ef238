package config

import (
	"cmp"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strings"

	"al.essio.dev/pkg/shellescape"
)

// path resolves a path that no shell has processed, or fallback if it is empty. holdsData reports whether a node would
// use what it finds at a path.
//
// Some releases took the setting literally. If that left data in another place, the setting is rejected, because the
// node would otherwise start empty.
func (l *loader) path(variable, literal, fallback string, holdsData func(string) bool) string {
	path, err := l.expand(cmp.Or(Clean(literal), fallback))
	switch cause, fix := syntaxHint(path); {
	case err != nil && holdsData(literal):
		absolute, _ := filepath.Abs(literal) // it fails only without a working directory, where no data is found
		l.rejectWith(variable, fmt.Sprintf("%v, but there is data at %q", err, absolute), "set that path")
	case err != nil:
		l.rejectWith(variable, err.Error(), "use an absolute path")
	case holdsData(literal) && !sameFile(literal, path):
		problem := fmt.Sprintf("means %q, but there is data at the literal path %q", path, literal)
		if holdsData(path) {
			l.rejectWith(variable, problem, "both hold data; rename the one that this node should not use")
			break
		}
		l.rejectWith(variable, problem, "stop the node, and move the data: "+moveCommand(literal, path))
	case cause != "" && !holdsData(path): // a name like that is real only if it is in use
		l.rejectWith(variable, "is ambiguous: it "+cause, fix)
	case path != literal:
		l.warn(variable, fmt.Sprintf("using the path %q", path), "set exactly that path to confirm")
	}
	return path
}

// moveCommand returns a shell command that moves from to the path to, which may be an empty directory. mv would put
// from inside that.
func moveCommand(from, to string) string {
	prepare := []string{"mkdir", "-p", "--", filepath.Dir(to)}
	if exists(to) {
		prepare = []string{"rmdir", "--", to}
	}
	return shellescape.QuoteCommand(prepare) + " && " + shellescape.QuoteCommand([]string{"mv", "--", from, to})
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

func sameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return a == b || errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

func hasEntries(dir string) bool {
	entries, _ := os.ReadDir(dir)
	return len(entries) > 0
}
