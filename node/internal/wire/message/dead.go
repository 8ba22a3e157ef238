package message

import (
	"time"

	"kai/node/internal/wire/due"
	"kai/node/record"
)

// Dead is a list of a partition's dead records.
type Dead struct {
	// Items of a Purge, how many, and the purge fence that they need.
	Items []byte
	Count int
	Fence record.Ballot
	// DueBytes is the size of the records in Items.
	DueBytes int64
	// Due is how long it takes until others, alive or not dead for long enough, may follow; -1 for never.
	Due time.Duration
	// Later is the number of those others, and LastDue how long it takes until all of them may follow.
	Later   int
	LastDue time.Duration
	// LaterBytes has their sizes, by the time until each may follow.
	LaterBytes due.Histogram
	// More says that the list was full, and goes on behind the key After.
	After []byte
	More  bool
	// Records, of so many Bytes, were read for it.
	Records int
	Bytes   int64
}

// AppendDead appends a key and the ballot of its dead state to the items of a Purge.
func AppendDead(dst, key []byte, b record.Ballot) []byte {
	return appendBallot(appendShort(dst, key), b)
}

// NextDead reads the first of them. The key aliases items.
func NextDead(items []byte) (key []byte, b record.Ballot, rest []byte, ok bool) {
	c := cursor{b: items}
	key, b = c.short(), c.ballot()
	ok = !c.bad && len(key) != 0 && len(key) <= record.MaxInternalKey && !b.IsZero()
	return key, b, c.b, ok
}
