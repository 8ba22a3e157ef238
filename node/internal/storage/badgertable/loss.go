package badgertable

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/y"

	"kai/node/durable"
	"kai/node/internal/storage/medium"
)

// lossSuffix names the note of a Loss. It is written before the blocks are emptied, and stays until Settle.
const lossSuffix = ".loss"

// Loss describes adjacent blocks of a file that were damaged. Their rows are gone, and older versions may be back.
type Loss struct {
	// First is the key of the first row, and Next follows the last one, or is nil if unknown. Both end with a version.
	First []byte `json:"first"`
	Next  []byte `json:"next"`
	// Newest is the highest version in the file. Filter is its Bloom filter, unless the blocks held only records.
	Newest uint64   `json:"newest"`
	Filter y.Filter `json:"filter"`

	note string // its path
}

// Range returns bounds of the lost keys, both inclusive.
func (l Loss) Range() (first, last []byte) {
	if l.Next == nil {
		return y.ParseKey(l.First), []byte{0xff}
	}
	return y.ParseKey(l.First), y.ParseKey(l.Next)
}

// InSpace reports whether a lost key may begin with that byte.
func (l Loss) InSpace(space byte) bool {
	first, last := l.Range()
	return first[0] <= space && space <= last[0]
}

// onlyRecords reports whether the lost rows are all records, or all pieces of records.
func (l Loss) onlyRecords() bool {
	first, last := l.Range()
	return first[0] == last[0] && (first[0] == spaceRecord || first[0] == spacePieces)
}

// mayHold reports whether a row of key above that version may be among the lost ones.
func (l Loss) mayHold(key []byte, above uint64) bool {
	if above >= l.Newest || len(l.Filter) > 0 && !l.Filter.MayContainKey(key) {
		return false
	}
	return y.CompareKeys(l.First, y.KeyWithTs(key, above+1)) <= 0 &&
		(l.Next == nil || y.CompareKeys(y.KeyWithTs(key, l.Newest), l.Next) < 0)
}

// MayLose reports whether l may include the newest row of key.
func (t *Table) MayLose(l Loss, key []byte) (may bool) {
	if !l.mayHold(key, 0) {
		return false
	}
	db := t.use()
	defer db.release()
	view := db.view()
	defer view.release()
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if recover() != nil {
			may = true
		}
	}()
	if hasRowAbove(view.txn, key, l.Newest+1) { // the lookup below would fault in an unreadable block
		return false
	}
	item, err := view.txn.Get(key) // it passes over damaged blocks
	return err != nil || l.mayHold(key, item.Version())
}

// hasRowAbove reports whether key has a row above that version. It reads no file whose rows are all below it.
func hasRowAbove(txn *badger.Txn, key []byte, version uint64) bool {
	it := txn.NewKeyIterator(key, badger.IteratorOptions{SinceTs: version})
	defer it.Close()
	it.Rewind()
	return it.Valid()
}

// MayLosePieces reports whether l may include pieces of split values.
func (t *Table) MayLosePieces(l Loss) bool { return l.InSpace(spacePieces) && t.mayHavePieces() }

func (t *Table) mayHavePieces() bool {
	_, found, err := t.Get(nil, []byte(piecesKey))
	return found || err != nil
}

// mayHaveLost reports whether a loss that is not settled may include a row of key.
func (t *Table) mayHaveLost(key []byte) bool {
	return slices.ContainsFunc(t.Losses(), func(l Loss) bool { return l.mayHold(key, 0) })
}

func (l Loss) write() error {
	text, err := json.Marshal(l)
	if err != nil {
		return err
	}
	return durable.WriteFile(l.note, appendFrame(nil, text), 0o600)
}

// readLosses returns the losses in dir that are not settled.
func readLosses(dir string) (losses []Loss, err error) {
	err = eachFile(dir, lossSuffix, func(name string) error {
		r, err := medium.Await(name, 0, medium.Whole)
		if err != nil {
			return err
		}
		frame := r.Bytes
		l, text := Loss{note: name}, frame[min(len(frame), frameHeaderLen):]
		if !bytes.Equal(appendFrame(nil, text), frame) || json.Unmarshal(text, &l) != nil {
			return fmt.Errorf("%w: %s fails its checksum", ErrDamaged, name)
		}
		losses = append(losses, l)
		return nil
	})
	return losses, err
}

// eachFile calls fn with the paths in dir that have the suffix.
func eachFile(dir, suffix string, fn func(name string) error) error {
	files, err := os.ReadDir(dir)
	for _, f := range files {
		if err == nil && strings.HasSuffix(f.Name(), suffix) {
			err = fn(filepath.Join(dir, f.Name()))
		}
	}
	return err
}

// Losses returns the losses that are not settled, including those of earlier runs.
func (t *Table) Losses() []Loss {
	s := t.opts.salvager
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.losses)
}

// WatchLosses has consent called before any further block is emptied. An error leaves the block as it is. A compaction
// may be the caller, so consent must not wait for a write.
func (t *Table) WatchLosses(consent func(Loss) error) {
	s := t.opts.salvager
	s.mu.Lock()
	defer s.mu.Unlock()
	s.consent = consent
}

// Settle forgets a loss whose consequences the caller has made durable. It is not called concurrently with Apply.
func (t *Table) Settle(l Loss) error {
	if !l.onlyRecords() {
		if err := t.rewriteOwnRows(); err != nil {
			return err
		}
	}
	s := t.opts.salvager
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := os.Remove(l.note); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.losses = slices.DeleteFunc(s.losses, func(other Loss) bool { return other.note == l.note })
	return t.opts.retry(func() error { return durable.SyncDir(t.db.dir) })
}

// rewriteOwnRows replaces the rows that this package keeps for itself.
func (t *Table) rewriteOwnRows() error {
	if t.pieces {
		if err := t.Apply([]Row{{Key: []byte(piecesKey)}}); err != nil {
			return err
		}
	}
	const atOnce = 64 // they fit into one transaction
	for n := t.last; n > 0 && n+numbered > t.last; {
		var rows []Row
		for ; n > 0 && n+numbered > t.last+1 && len(rows) < atOnce; n-- { // that transaction takes the oldest row
			rows = append(rows, Row{Key: numberKey(n), Value: binary.BigEndian.AppendUint64(nil, n)})
		}
		if err := t.Apply(rows); err != nil {
			return err
		}
	}
	return nil
}
