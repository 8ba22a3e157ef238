package store

import (
	"time"

	"kai/node/internal/storage/badgertable"
)

var _ interface {
	verifiedTable
	reclaimer
	badgerOwner
} = (*BadgerTable)(nil)

// verifiedTable is what the store needs from every table. The upkeep of Badger's files uses Store.badger.
type verifiedTable interface {
	Table
	// Verify reads everything, a part at a time, and calls pause after each with the time that it took. It ends with
	// pause's error, or with one that wraps record.ErrCorrupt if something is damaged. Any other error means that it
	// could not look.
	Verify(pause func(took time.Duration) error) error
}

// reclaimer is a table that returns the space of purged records only as other rows arrive.
type reclaimer interface {
	// garbage estimates how many bytes of the table are deleted or superseded rows.
	garbage(rest func(bytes int64) bool) (garbage, size int64, err error)
	// reclaim returns that space now, for which it may rewrite the whole table.
	reclaim(p pass) error
}

// badgerOwner is a BadgerTable, or a table that embeds one.
type badgerOwner interface{ badger() *badgertable.Table }
