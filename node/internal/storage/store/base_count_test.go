package store

import (
	"errors"
	"testing"

	"kai/node/internal/test/memstore"
	"kai/node/internal/test/mutant"
)

// loseDissolvedRows crashes a store after a dissolve. It must open with its table, but not with that table as it was
// before the dissolve.
func loseDissolvedRows(t *testing.T) error {
	disk, table := emptyDisk(), memstore.NewTable()
	opts := withBases(Options{Disk: disk, Table: table})
	s, stop := running(t, opts)
	defer stop()
	if err := attach(s, allKeys(1)); err != nil {
		return err
	}
	settle(s)
	older := table.Clone()
	if err := dissolveOnly(s); err != nil {
		return err
	}
	open := func(table Table) error {
		opts.Disk, opts.Table = disk.Clone(), table
		s, err := openStore(opts)
		if err != nil {
			return err
		}
		return errors.Join(holds(s, allKeys(1)), s.Close())
	}
	if err := open(table.Clone()); err != nil {
		return err
	}
	if err := open(older); !errors.Is(err, ErrTableDamaged) {
		return errors.Join(errors.New("the older table is not refused"), err)
	}
	return nil
}

func TestTableWithoutDissolvedRowsIsRefused(t *testing.T) { mustPass(t, loseDissolvedRows) }

func TestMutantOfTheDissolveCount(t *testing.T) {
	story := func() error { return simulate(t, 0, loseDissolvedRows) }
	mutant.Catch(t, "the older table is not refused", story, "base.BaseCounted")
}
