package badgertable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"kai/node/durable"
)

// wholeName is the file with which an earlier release committed a table that it had built in a directory table.N.
const wholeName = "WHOLE"

// tableDir returns the directory of the table that is in use, in dir, and removes those that are not.
func tableDir(dir string) (string, error) {
	current := filepath.Join(dir, "table")
	files, err := os.ReadDir(dir) // not Glob: dir may have a name that is a pattern
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	number := func(name string) int {
		after, ok := strings.CutPrefix(filepath.Base(name), "table.")
		n, err := strconv.Atoi(after)
		if !ok || err != nil {
			return 0
		}
		return n
	}
	var all []string
	for _, f := range files { // not a copy that somebody has put beside them, such as table.bak
		if f.Name() == "table" || number(f.Name()) > 0 {
			all = append(all, filepath.Join(dir, f.Name()))
		}
	}
	for _, name := range all {
		switch _, err := os.Stat(filepath.Join(name, wholeName)); {
		case err != nil && !errors.Is(err, fs.ErrNotExist): // this may be the table in use, which must not be removed
			return "", err
		case err == nil && number(name) > number(current):
			current = name
		}
	}
	if err := durable.MkdirAll(current, 0o700); err != nil {
		return "", err
	}
	for _, name := range all {
		if name != current {
			if err := os.RemoveAll(name); err != nil {
				return "", err
			}
		}
	}
	return current, nil
}
