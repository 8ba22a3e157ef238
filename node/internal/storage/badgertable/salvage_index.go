package badgertable

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"

	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"

	"kai/node/durable"
	"kai/node/internal/storage/basefile"
)

// staleFieldBytes is the most by which an index grows if a compaction has counted stale rows in it.
const staleFieldBytes = 16

// rebuildIndex builds a file again from its blocks, which must all be intact. While Badger has the file mapped, that
// works only if the result has the same layout.
func rebuildIndex(name string, inUse bool) error {
	old, err := os.ReadFile(name)
	if err != nil {
		return readError(name, err)
	}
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
		return durable.WriteFile(name, built, 0o600)
	case shorter != 0 || !bytes.Equal(old[:end], built[:end]):
		return fmt.Errorf("%w: %s; a restart of the node rebuilds it", errBadIndex, name)
	}
	return writeInPlace(name, built[end:], end)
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
