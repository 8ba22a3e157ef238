package badgertable

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"

	"kai/node/durable"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/storage/medium"
)

// staleFieldBytes is the most by which an index grows if a compaction has counted stale rows in it.
const staleFieldBytes = 16

// salvageIndex follows a failure to read the index of a file.
func (s *salvager) salvageIndex(name string, inUse bool) error {
	r, err := medium.Await(name, 0, medium.Whole)
	if err != nil {
		return readError(name, err)
	}
	if at := indexOffset(r.Bytes); at >= 0 && indexIsIntact(r.Bytes[at:]) {
		return s.refreshIndex(name, int64(at))
	}
	if err := rebuildIndex(name, r, inUse); err != nil {
		return errors.Join(err, r.Err())
	}
	s.log.Warn("store_index_rebuilt: the index of a table file was damaged; nothing is lost, but check the disk",
		"file", name)
	return nil
}

// refreshIndex has the page cache return the index at that offset, which is sound on the disk.
func (s *salvager) refreshIndex(name string, at int64) error {
	s.log.Warn(Misread, "file", name, "offset", at)
	r, err := medium.Confirm(name, at, medium.Whole)
	if err != nil {
		return readError(name, err)
	}
	if len(r.Unreadable) > 0 || indexOffset(r.Bytes) != 0 || !indexIsIntact(r.Bytes) {
		return errors.Join(fmt.Errorf("%w: %s", errBadIndex, name), r.Err())
	}
	return r.Refresh()
}

// indexIsIntact verifies the end of a file from indexOffset on.
func indexIsIntact(end []byte) bool {
	_, _, intact := basefile.CutIndex(end)
	return intact
}

// rebuildIndex builds a file again from its blocks in r, which must all be intact. While Badger has the file mapped,
// that works only if the result has the same layout.
func rebuildIndex(name string, r *medium.Reading, inUse bool) error {
	old := r.Bytes
	bo := badgerOptions("", &Options{MemTableBytes: minMemTable})
	builder := table.NewTableBuilder(table.Options{BlockSize: bo.BlockSize, BloomFalsePositive: bo.BloomFalsePositive})
	defer builder.Close()
	end := basefile.WalkBlocks(old, func(key, value []byte) {
		var v y.ValueStruct
		v.Decode(value)
		builder.Add(key, v, 0)
	})
	built := builder.Finish()
	shorter := len(old) - len(built)
	// Either the footer or the size of the result must prove that the walk has ended at the index, and not at damage.
	complete := end > 0 && (indexOffset(old) == end || shorter >= 0 && shorter <= staleFieldBytes)
	switch {
	case !complete:
		return fmt.Errorf("%w: %s has lost rows too, after offset %d", errBadIndex, name, end)
	case !inUse:
		if err := keepFile(filepath.Dir(name), name, name); err != nil {
			return err
		}
		return durable.WriteFile(name, built, 0o600)
	case shorter != 0 || !bytes.Equal(old[:end], built[:end]):
		return fmt.Errorf("%w: %s; a restart of the node rebuilds it", errBadIndex, name)
	}
	if err := keepBytes(name, int64(end), old[end:]); err != nil {
		return err
	}
	copy(old[end:], built[end:])
	if err := r.Write(); err != nil { // the kernel reads the last sector, which is not whole
		return fmt.Errorf("%w: %s: %w; a restart of the node rebuilds it", errBadIndex, name, err)
	}
	return nil
}

// indexOffset returns where the footer of a file says that its index begins, or a negative number.
func indexOffset(file []byte) int {
	at := len(file)
	for range 2 { // the checksum and the index, each followed by its length
		if at < 4 {
			return -1
		}
		at -= 4 + int(binary.BigEndian.Uint32(file[at-4:]))
	}
	return at
}
