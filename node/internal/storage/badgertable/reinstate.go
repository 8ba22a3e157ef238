package badgertable

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/dgraph-io/badger/v4/y"

	"kai/node/internal/storage/basefile"
	"kai/node/internal/storage/medium"
)

// A start that goes on without some bytes leaves their sectors alone. The drive may return them after all, so a further
// name of their file says where they are, until their rows are back or the caller gives them up.

// retrySuffix ends that name, which is FILE-OFFSET-LENGTH.retry in the table's directory.
const retrySuffix = ".retry"

func linkForRetry(dir, path string, p medium.Part) error {
	name := fmt.Sprintf("%s-%d-%d%s", filepath.Base(p.Name), p.From, p.To-p.From, retrySuffix)
	return link(path, filepath.Join(dir, name))
}

// keepForRetry precedes the emptying of blocks. It does nothing unless their file is a copy.
func keepForRetry(blocks medium.Part) error {
	original := originalOf(blocks.Name)
	if original == blocks.Name {
		return nil
	}
	return linkForRetry(filepath.Dir(blocks.Name), original, blocks)
}

// KeepForRetry keeps a part of a file of the store for Retry. The caller may remove the file, but must not write to it.
func (t *Table) KeepForRetry(p medium.Part) error {
	return linkForRetry(t.db.dir, p.Name, p)
}

// Retry reads the kept parts of the files with that extension again, and passes those that are readable to use. It
// forgets a part once use has found it intact.
func (t *Table) Retry(extension string, use func([]byte) (intact bool, err error)) error {
	return eachFile(t.db.dir, retrySuffix, func(name string) error {
		var offset, length int64
		if _, err := fmt.Sscanf(filepath.Ext(strings.TrimSuffix(name, retrySuffix)), extension+"-%d-%d",
			&offset, &length); err != nil {
			return nil // it has another extension
		}
		r, err := medium.Read(name, offset, length)
		if err != nil || len(r.Unreadable) > 0 || int64(len(r.Bytes)) < length {
			return err
		}
		if intact, err := use(r.Bytes); err != nil || !intact {
			return err
		}
		return removeIfThere(name)
	})
}

// AwaitsRetry reports whether any part is kept for Retry.
func (t *Table) AwaitsRetry() bool {
	return eachFile(t.db.dir, retrySuffix, func(string) error { return fs.ErrExist }) != nil
}

// GiveUpRetries makes the loss of those parts final.
func (t *Table) GiveUpRetries() error {
	return eachFile(t.db.dir, retrySuffix, removeIfThere)
}

func removeIfThere(name string) error {
	if err := os.Remove(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Reinstate reads the originals of emptied blocks again. If they are intact now, it passes apply their records' rows,
// without those that have a newer row. apply calls Apply, and nothing else may do so until Reinstate has returned.
//
// A row may have been replaced by a deletion that a compaction has dropped since. The caller must therefore verify the
// result, as it would after any other loss.
func (t *Table) Reinstate(apply func([]Row) error) error {
	return t.Retry(".sst", func(blocks []byte) (bool, error) {
		var old []offlineRow
		end := basefile.WalkBlocks(blocks, func(key, value []byte) {
			var v y.ValueStruct
			v.Decode(value)
			old = append(old, offlineRow{
				key: y.ParseKey(key), version: y.ParseTs(key), value: v.Value, meta: v.Meta, userMeta: v.UserMeta,
			})
		})
		if end != len(blocks) {
			return false, nil
		}
		rows, err := t.stillNewest(old)
		if err != nil {
			return false, err
		}
		return true, apply(rows)
	})
}

// stillNewest returns the records among old, which is in the order of a file, that the table has no newer row for.
func (t *Table) stillNewest(old []offlineRow) (rows []Row, err error) {
	db := t.use()
	defer db.release()
	view := db.view()
	defer view.release()
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if fault := panicked(recover()); fault != nil {
			rows, err = nil, fault
		}
	}()
	for _, r := range slices.CompactFunc(old, func(a, b offlineRow) bool { return bytes.Equal(a.key, b.key) }) {
		if r.key[0] == spaceRecord && r.userMeta&metaPieces == 0 && !hasRowAbove(view.txn, r.key, r.version) {
			rows = append(rows, Row{Key: r.key, Value: r.value, Delete: r.meta&badgerDeleted != 0})
		}
	}
	return rows, nil
}
