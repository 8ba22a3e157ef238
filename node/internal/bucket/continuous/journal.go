package continuous

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// JournalBytes bounds the memory of a node's journal. It holds about two million changes of short keys.
const JournalBytes = 64 << 20

// minJournalGrowth is the smallest buffer of a partition.
const minJournalGrowth = 64

// Journal lists the keys and ballots that the local replica has stored and the bucket may lack. It lives in memory.
// It is safe for concurrent use.
type Journal struct {
	limit     int64
	used      atomic.Int64 // capacity of all buffers
	overflows atomic.Uint64
	parts     []partJournal
}

// partJournal records nothing until it is read: when the node starts, joins the partition, or has overflowed.
type partJournal struct {
	mu      sync.Mutex
	id      uint64 // of an uninterrupted recording; 0 while there is none
	started time.Time
	// whole means that the bucket has what the replica stored before the recording started.
	whole   bool
	offset  uint64 // of entries in the recording
	entries []byte
}

// NewJournal returns a journal that holds at most limit bytes.
func NewJournal(partitions int, limit int64) *Journal {
	return &Journal{limit: limit, parts: make([]partJournal, partitions)}
}

// Record implements replica.Options.Stored. It never blocks: a partition that does not fit stops recording.
func (j *Journal) Record(p ring.Partition, key []byte, b record.Ballot) {
	part := &j.parts[p]
	part.mu.Lock()
	defer part.mu.Unlock()
	if part.id == 0 {
		return
	}
	if need := len(part.entries) + entryOverhead + len(key); need > cap(part.entries) {
		size := max(need+need/2, minJournalGrowth)
		if j.used.Load()+int64(size-cap(part.entries)) > j.limit {
			j.overflows.Add(1)
			j.stop(part)
			return
		}
		j.replace(part, append(make([]byte, 0, size), part.entries...))
	}
	part.entries = appendEntry(part.entries, key, b)
}

func (j *Journal) replace(part *partJournal, entries []byte) {
	j.used.Add(int64(cap(entries) - cap(part.entries)))
	part.entries = entries
}

func (j *Journal) stop(part *partJournal) {
	j.replace(part, nil)
	part.id, part.whole, part.offset = 0, false, 0
}

// Interrupt stops the recording of a partition that has moved away, or that receives records unseen by Record.
func (j *Journal) Interrupt(p ring.Partition) {
	part := &j.parts[p]
	part.mu.Lock()
	defer part.mu.Unlock()
	j.stop(part)
}

// discard stops a recording that has a gap, unless another uploader has closed it meanwhile.
func (j *Journal) discard(r recording) {
	part := &j.parts[r.Partition]
	part.mu.Lock()
	defer part.mu.Unlock()
	if part.id == r.ID && !part.whole {
		j.stop(part)
	}
}

// read returns whole entries from offset on, about limit bytes of them. It starts a recording if there is none.
func (j *Journal) read(p ring.Partition, offset uint64, limit int, now time.Time) (head pageHead, entries []byte) {
	part := &j.parts[p]
	part.mu.Lock()
	defer part.mu.Unlock()
	if part.id == 0 {
		part.id, part.started = rand.Uint64()|1, now
	}
	start := int(min(max(offset, part.offset)-part.offset, uint64(len(part.entries))))
	rest := part.entries[start:]
	size := len(rest)
	if size > limit {
		size = 0
		for ok := true; ok && size < limit; {
			var next []byte
			_, _, next, ok = nextEntry(rest[size:])
			size = len(rest) - len(next)
		}
	}
	return pageHead{
		Recording: part.id, Started: part.started.UnixNano(), Whole: part.whole,
		End: part.offset + uint64(start+size), More: size < len(rest),
	}, slices.Clone(rest[:size])
}

// release drops the entries that are in the bucket.
func (j *Journal) release(r receipt) {
	part := &j.parts[r.Partition]
	part.mu.Lock()
	defer part.mu.Unlock()
	if part.id == 0 || part.id != r.Recording {
		return
	}
	part.whole = part.whole || r.Whole
	if r.End < part.offset || r.End-part.offset > uint64(len(part.entries)) {
		return
	}
	rest := part.entries[r.End-part.offset:]
	if len(part.entries) < cap(part.entries)/4 { // the partition has become less busy
		j.replace(part, append([]byte(nil), rest...))
	} else {
		part.entries = part.entries[:copy(part.entries, rest)]
	}
	part.offset = r.End
}

// An entry is a key and a ballot, encoded like the items of a purge.
const entryOverhead = 1 + 12

func appendEntry(dst, key []byte, b record.Ballot) []byte { return message.AppendDead(dst, key, b) }

func nextEntry(entries []byte) (key []byte, b record.Ballot, rest []byte, ok bool) {
	return message.NextDead(entries)
}
