package continuous

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"time"

	"kai/node/internal/base/ring"
)

// journalHead precedes the entries of a journal that outlasts its run.
type journalHead struct {
	Mark    mark
	Started int64
	Whole   bool
}

// SaveJournal returns the journal and the mark of p for the next run, or nil. Run must have ended, and the replica must
// have stored its last record. A nil Log has none.
func (l *Log) SaveJournal(p ring.Partition) []byte {
	if l == nil || l.lost[p] {
		return nil
	}
	part := &l.o.Journal.parts[p]
	part.mu.Lock()
	defer part.mu.Unlock()
	if part.id == 0 {
		return nil
	}
	return append(encode(nil, journalHead{l.mark(p), part.started.UnixNano(), part.whole}), part.entries...)
}

// ResumeJournal continues the journal of the previous run, so that the restart leaves no gap in it. The replica must
// have stored nothing since. The call precedes Begin.
func (l *Log) ResumeJournal(p ring.Partition, saved []byte) {
	var head journalHead
	n, err := binary.Decode(saved, binary.LittleEndian, &head)
	if l == nil || err != nil || max(head.Mark.Point, head.Started) > l.o.Wall().UnixNano() {
		return
	}
	j, entries := l.o.Journal, slices.Clone(saved[n:])
	if j.used.Load()+int64(cap(entries)) > j.limit {
		return
	}
	// First, as for a receipt: whoever finds entries gone must find the mark that covers them.
	l.learn([]receipt{{Partition: p, Mark: head.Mark}}, false)
	part := &j.parts[p]
	part.mu.Lock()
	defer part.mu.Unlock()
	part.id, part.started, part.whole = rand.Uint64()|1, time.Unix(0, head.Started), head.Whole
	j.replace(part, entries)
}
