package keyspace

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

const (
	// flushPage bounds the keys of one scan for flushed values.
	flushPage = 4096
	// flushBatch and flushBatchBytes bound the keys that are deleted concurrently, and the values that this reads.
	flushBatch      = 128
	flushBatchBytes = 1 << 20
)

var errPageFull = errors.New("page is full")

// deletions gathers the deletions of a scan in batches. They pass no admission control, and each reads its key's value.
type deletions struct {
	batches [][]record.Op
	keys    int
	bytes   int // of the records of the last batch
}

// add appends the deletion of a key whose record has that size.
func (d *deletions) add(kind record.OpKind, key []byte, size int) {
	last := len(d.batches) - 1
	if last < 0 || len(d.batches[last]) == flushBatch || d.bytes+size > flushBatchBytes {
		d.batches, d.bytes, last = append(d.batches, nil), 0, last+1
	}
	d.batches[last] = append(d.batches[last], record.Op{Kind: kind, Key: slices.Clone(key)})
	d.keys, d.bytes = d.keys+1, d.bytes+size
}

func deleteBatch(ctx context.Context, s session.Session, deletes []record.Op) (err error) {
	if err := ctx.Err(); err != nil {
		return err
	}
	results := make([]record.Result, len(deletes))
	s.Execute(deletes, results)
	for _, result := range results {
		switch result.Status {
		case record.Deleted, record.NotFound, record.NotStored:
		case record.Unknown:
			return fmt.Errorf("a deletion has an unknown outcome: %s", result.Detail)
		default:
			err = fmt.Errorf("a deletion failed with status %s: %s", result.Status, result.Detail)
		}
	}
	return err
}
