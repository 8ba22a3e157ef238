package badgertable

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/dgraph-io/badger/v4"

	"kai/node/durable"
)

// badgerWriter fills transactions with rows, and makes each durable before the next.
//
// Badger's Sync covers the active memtable only: of one that was rotated but not yet flushed, the
// last writes may be lost with the power (discussion in DESIGN.md). Only a commit rotates, at its
// start. So when every commit is followed by a Sync before the next, all rotated memtables were
// synced in full.
type badgerWriter struct {
	t   *Table
	db  *database // of t; it stays while rows are applied
	txn *badger.Txn
	// rows and bytes are at least what txn holds, as Badger counts.
	rows, bytes int64
	tearing     bool // holds t.torn
}

func (w *badgerWriter) tears() {
	w.t.torn.Lock()
	w.tearing = true
}

// Apply implements store.Table. A value in pieces is written pieces first, its row last.
func (t *Table) Apply(rows []Row) error {
	db := t.use()
	defer db.release()
	if err := db.unusable(); err != nil {
		return fmt.Errorf("store: write table: %w", err)
	}
	if !t.written {
		if err := t.opts.retry(func() error { return finishReplacements(db.dir) }); err != nil {
			return fmt.Errorf("store: write table: %w", err)
		}
		t.written = true
	}
	w := badgerWriter{t: t, db: db}
	defer func() { w.txn.Discard() }()
	if err := w.begin(); err != nil {
		return fmt.Errorf("store: write table: %w", err)
	}
	if t.pieces {
		w.tears()
	}
	defer func() {
		if w.tearing {
			t.torn.Unlock()
		}
	}()
	for _, r := range rows {
		if err := w.row(r); err != nil {
			return fmt.Errorf("store: write table: %w", err)
		}
	}
	if err := w.commit(); err != nil {
		return fmt.Errorf("store: write table: %w", err)
	}
	return nil
}

func (w *badgerWriter) row(r Row) error {
	if err := w.endSlice(); err != nil {
		return err
	}
	if r.present && !w.t.pieces {
		return w.remove(r.Key)
	}
	if r.Delete {
		return w.purge(r.Key)
	}
	inPieces := len(r.Value) > w.t.pieceLen
	if inPieces && !w.t.pieces {
		w.tears()
		if err := w.set(badger.NewEntry([]byte(piecesKey), nil)); err != nil {
			return err
		}
		w.t.pieces = true
	}
	old, err := w.oldPieces(r.Key)
	if err != nil {
		return err
	}
	n := 0
	e := badger.NewEntry(r.Key, r.Value)
	if inPieces {
		n = w.t.count(len(r.Value))
		for i := range n {
			if err := w.endSlice(); err != nil {
				return err
			}
			end := min((i+1)*w.t.pieceLen, len(r.Value))
			if err := w.set(badger.NewEntry(pieceKey(r.Key, i), r.Value[i*w.t.pieceLen:end])); err != nil {
				return err
			}
		}
		e = badger.NewEntry(r.Key, binary.LittleEndian.AppendUint64(nil, uint64(len(r.Value)))).WithMeta(metaPieces)
	}
	if err := w.set(e); err != nil {
		return err
	}
	for i := n; i < old; i++ {
		if err := w.remove(pieceKey(r.Key, i)); err != nil {
			return err
		}
	}
	return nil
}

// oldPieces is the number of pieces that key's present value has.
func (w *badgerWriter) oldPieces(key []byte) (int, error) {
	if !w.t.pieces {
		return 0, nil
	}
	n, _, err := w.present(key)
	return n, err
}

func (w *badgerWriter) set(e *badger.Entry) error {
	return w.try(e.Key, len(e.Value), func() error { return w.txn.SetEntry(e) })
}

func (w *badgerWriter) remove(key []byte) error {
	return w.try(key, 0, func() error { return w.txn.Delete(key) })
}

// try does one write of key with a value of n bytes, in the next transaction if this one is full.
func (w *badgerWriter) try(key []byte, n int, write func() error) error {
	err := write()
	if errors.Is(err, badger.ErrTxnTooBig) {
		if err := w.next(); err != nil {
			return err
		}
		err = write()
	}
	w.db.writes.add(key)
	w.rows, w.bytes = w.rows+1, w.bytes+int64(len(key)+n+rowOverhead)
	return err
}

// endSlice begins the next transaction if this one has a slice to sync.
func (w *badgerWriter) endSlice() error {
	if w.bytes < int64(w.t.slices.Bytes()) {
		return nil
	}
	return w.next()
}

// next commits the transaction and begins another.
func (w *badgerWriter) next() error {
	if err := w.commit(); err != nil {
		return err
	}
	return w.begin()
}

// written commits. Badger waits forever while the disk refuses its full memtables, so after applyTries that is an
// error. The transaction may still be written later, so its rows must not change.
func (w *badgerWriter) written() error {
	done := make(chan error, 1)
	w.txn.CommitWith(func(err error) { done <- err })
	for tries := 0; ; {
		select {
		case err := <-done:
			return err
		case <-w.t.Failed(): // level 0 may be full
			return w.t.opts.failure.await(done)
		case err := <-w.db.refused:
			if w.t.opts.patient(err) {
				continue
			}
			if tries++; tries == applyTries {
				return fmt.Errorf("cannot flush memtables: %w", err)
			}
		}
	}
}

func (w *badgerWriter) commit() error {
	o := &w.t.opts
	if err := o.retry(o.CheckDescriptors); err != nil { // Badger does not survive a memtable that it cannot create
		return err
	}
	if err := w.written(); err != nil {
		return err
	}
	w.t.last++
	w.db.share(w.db.newView())
	began := time.Now()
	if err := w.db.Sync(); err != nil {
		return err
	}
	w.t.slices.Synced(int(w.bytes), w.t.since(began))
	setFileSlice(w.t.slices.Bytes())
	// Badger does not sync the directory when it creates or removes the log of a memtable.
	return o.retry(func() error { return durable.SyncDir(w.db.dir) })
}
