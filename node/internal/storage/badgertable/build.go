package badgertable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"kai/node/durable"
)

// wholeName is a file that marks the directory of a finished Build.
const wholeName = "WHOLE"

// Build is a second table, in a directory beside the one in use. Its user calls Discard, or Finish and then
// Table.Replace.
type Build struct {
	dir   string
	close func() error

	mu    sync.Mutex // a table takes one Apply at a time
	table *Table
}

// Build begins a table that is to replace t.
func (t *Table) Build() (*Build, error) {
	old := t.current.Load().dir
	n := 1
	if v, err := strconv.Atoi(strings.TrimPrefix(filepath.Base(old), "table.")); err == nil {
		n = v + 1
	}
	dir := filepath.Join(t.opts.Dir, "table."+strconv.Itoa(n))
	if err := os.RemoveAll(dir); err != nil {
		return nil, err
	}
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	// A failure of the build must not fail t. Damage is not salvaged, because nobody would learn of the loss.
	o := t.opts
	o.failure, o.salvager, o.Salvage = nil, nil, false
	table, err := openBadger(dir, o)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return &Build{dir: dir, close: sync.OnceValue(table.Close), table: table}, nil
}

// Dir is the directory of the build. Open removes it unless the build has replaced the table.
func (b *Build) Dir() string { return b.dir }

// Apply is Table.Apply. It may be called concurrently.
func (b *Build) Apply(rows []Row) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.table.Apply(rows)
}

// Finish closes the build, after its last Apply has returned.
func (b *Build) Finish() error { return errors.Join(b.close(), b.table.Failure()) }

// Discard removes the build.
func (b *Build) Discard() {
	_ = b.close()
	_ = os.RemoveAll(b.dir) // or the next start does
}

// Replace makes a finished build, with rows added, the table's contents. It is not called concurrently with Apply.
func (t *Table) Replace(b *Build, rows []Row) error {
	built, err := openBadger(b.dir, t.opts)
	if err != nil {
		return err
	}
	if err := built.Apply(rows); err != nil {
		return errors.Join(err, built.Close())
	}
	if err := writeWhole(b.dir); err != nil {
		return errors.Join(err, built.Close())
	}
	old := t.current.Swap(built.current.Load())
	t.pieces, t.last = built.pieces, built.last
	for old.users.Load() > 0 {
		time.Sleep(time.Millisecond) // readers of named values
	}
	// The next start removes what cannot be removed now.
	_ = old.Close()
	_ = os.RemoveAll(old.dir)
	return nil
}

func writeWhole(dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, wholeName), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	return errors.Join(durable.SyncDir(dir), durable.SyncDir(filepath.Dir(dir)))
}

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
