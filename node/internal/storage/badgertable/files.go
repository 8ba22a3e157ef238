package badgertable

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/ristretto/v2/z"
	"golang.org/x/sync/errgroup"

	"kai/node/record"
)

// checkFiles passes each table file in dir to check. Badger would end the process if the end of one is damaged.
func checkFiles(dir string, bo badger.Options, check func(name string) error) error {
	names, err := tableFiles(dir, bo)
	if err != nil {
		return nil // there is none yet, or Badger says why
	}
	var files errgroup.Group
	files.SetLimit(8)
	for _, name := range names {
		files.Go(func() error {
			err := check(name)
			if errors.Is(err, record.ErrCorrupt) && !errors.Is(err, ErrDamaged) {
				return fmt.Errorf("%w: %w", ErrDamaged, err)
			}
			return err
		})
	}
	return files.Wait()
}

// tableFiles are the names of all table files in dir, by Badger's manifest.
func tableFiles(dir string, bo badger.Options) (names []string, err error) {
	manifest, err := readManifest(dir, bo)
	for id := range manifest.Tables {
		names = append(names, table.NewFilename(id, dir))
	}
	return names, err
}

func readManifest(dir string, bo badger.Options) (badger.Manifest, error) {
	f, err := os.Open(filepath.Join(dir, badger.ManifestFilename))
	if err != nil {
		return badger.Manifest{}, err
	}
	defer func() { _ = f.Close() }()
	manifest, valid, err := badger.ReplayManifestFile(f, bo.ExternalMagicVersion, bo)
	if err == nil && valid <= int64(len(manifestHeader)) { // Badger would delete all table files
		return manifest, fmt.Errorf("%w: %s is truncated", ErrDamaged, f.Name())
	}
	return manifest, err
}

// checkAfterCrash verifies all table files if the last process ended inside Badger, before compactions can begin.
func checkAfterCrash(dir string, o Options) error {
	words := lastWords(o.Dir)
	if words == nil {
		return nil
	}
	o.Logger.Warn("store_table_suspect: the previous process crashed while accessing the table; " +
		"verifying all table files before starting")
	err := checkFiles(dir, badgerOptions(dir, &o), func(name string) error {
		if bytes.Contains(words, found(name)) {
			return nil
		}
		err := o.verifyFile(name, salvageJob{})
		if err == nil {
			noteFound(o.Dir, name)
		}
		return err
	})
	if err == nil {
		forgetWords(o.Dir)
	}
	return err
}

// withTable opens a table file beside Badger and passes it to use. An error that wraps record.ErrCorrupt means that the
// file is damaged. Any other means that it could not be opened.
func withTable(name string, use func(*table.Table) error) (err error) {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if stat, err := f.Stat(); err != nil {
		return err
	} else if stat.Size() == 0 { // it cannot be mapped
		return fmt.Errorf("%w: %s is empty", record.ErrCorrupt, name)
	}
	mapped, err := z.OpenMmapFileUsing(f, 0, false)
	if err != nil {
		return err
	}
	data := mapped.Data
	was := debug.SetPanicOnFault(true) // see panicked
	defer func() {
		debug.SetPanicOnFault(was)
		if cause := panicked(recover()); cause != nil {
			err = cause
		}
		if err != nil {
			err = fmt.Errorf("%w: %s: %w", record.ErrCorrupt, name, err)
		}
		_ = z.Munmap(data)
	}()
	t, err := table.OpenTable(mapped, table.Options{})
	if err != nil {
		return err
	}
	return use(t)
}

// Verify checks all table files, and calls pause after each with the time that it took. An error that wraps
// record.ErrCorrupt means that a file is damaged. An *Unreadable means that all other blocks are sound. Any other error
// is pause's, or means that a file could not be checked.
func (t *Table) Verify(pause func(took time.Duration) error) error {
	names, err := t.files()
	if err != nil {
		return err
	}
	var left Unreadable
	for _, name := range names {
		began := time.Now()
		if err := left.absorb(t.opts.verifyFile(name, salvageJob{inUse: true})); err != nil {
			// A compaction takes files away meanwhile, and Badger cuts them to nothing before it removes them, which
			// looks like damage. But first it takes them out of its manifest.
			now, err2 := t.files()
			if err2 != nil {
				return err2
			}
			if slices.Contains(now, name) {
				return err
			}
		}
		if err := pause(time.Since(began)); err != nil {
			return err
		}
	}
	return left.orNil()
}

// files returns the names of the current table files. Badger's own list would read them while it holds a lock.
func (t *Table) files() ([]string, error) {
	db := t.use()
	defer db.release()
	return tableFiles(db.dir, db.Opts())
}
