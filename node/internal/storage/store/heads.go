package store

import (
	"bytes"
	"encoding/binary"
	"sync"
	"sync/atomic"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

// heads is a cache of the table's rows without their values (DESIGN.md, "Heads"). Unlike the record cache, it keeps
// describing the table while the overlay has a newer write of the key, which is what the applier needs to know.
type heads struct {
	shards []headShard
	memory *arena
	state  atomic.Int32

	// These belong to the filter of absent keys (heads_filter.go). Store.applyMu guards the counts.
	covered     atomic.Pointer[[]byte]
	filterWords int
	counted     int // rows in the filter
	missed      int // new rows of this batch that it does not cover
}

// The states of heads. It never returns to an earlier one.
const (
	headsUnused     = iota // the store has had no blob file, so the record cache does as well with the same memory
	headsInUse             // every write of the table is followed
	headsDistrusted        // damage may have changed the table by other means
)

type headShard struct {
	mu     sync.Mutex
	writes uint64 // counts the rows that were followed
	index  index[where]
	cache  cache
	filter []byte // nil unless heads are in use
}

const (
	// headsShare is the fraction of Options.CacheBytes that heads may borrow. Table indexes take at most the rest.
	headsShare = 4
	// leastHeadShard is the smallest memory in which a cache works.
	leastHeadShard = 4 << 10

	// An entry is a pointer as the table has it, or it describes a record that lies in the table itself:
	//
	//	0 inTableTag (1)   1 length of the value (4)   5 head
	inTableTag       = 0
	inTableHeaderLen = 5
	absentTag        = 1

	maxHeadEntry = sharedHeaderLen + record.Overhead
)

// absentEntry is the entry of a key without a row. It is as long as the others, which bounds the index on the heap to
// the eighth of Options.CacheBytes that the memory budget allows for it.
var absentEntry = []byte{0: absentTag, 63: 0}

func newHeads(cacheBytes int64) *heads {
	size := cacheBytes / headsShare
	h := &heads{shards: make([]headShard, min(numShards, size/leastHeadShard)), memory: newArena(size)}
	h.covered.Store(&[]byte{spaceRecord})
	for i := range h.shards {
		sh, share := &h.shards[i], size/int64(len(h.shards))
		sh.cache.init(&sh.index, h.memory, share-share/filterShare)
		h.filterWords += int(share / filterShare / filterWord)
	}
	return h
}

// use starts the cache. No write of the table may be in progress.
func (h *heads) use() {
	if len(h.shards) == 0 || !h.state.CompareAndSwap(headsUnused, headsInUse) {
		return
	}
	for i := range h.shards {
		sh := &h.shards[i]
		sh.mu.Lock()
		if h.inUse() {
			sh.filter = h.memory.alloc(h.filterWords / len(h.shards) * filterWord)
		}
		sh.mu.Unlock()
	}
}

func (h *heads) inUse() bool { return h.state.Load() == headsInUse }

func (h *heads) distrusted() bool { return h.state.Load() == headsDistrusted }

// distrust stops the cache for the rest of the run. Repair must see what the disk has, not what it should have.
func (h *heads) distrust() {
	if h.state.Swap(headsDistrusted) != headsInUse {
		return
	}
	for i := range h.shards {
		sh := &h.shards[i]
		sh.mu.Lock()
		sh.index, sh.cache, sh.filter = index[where]{}, cache{}, nil // a cache without blocks takes nothing
		sh.mu.Unlock()
	}
	releasePages(h.memory.mem, 0, len(h.memory.mem))
}

// bytes returns the memory that the entries have taken.
func (h *heads) bytes() int64 {
	if !h.inUse() {
		return 0
	}
	return h.memory.allocated()
}

// locate returns the shard and the cache's name of a table key, or a nil shard if the cache does not apply.
func (h *heads) locate(tableKey []byte) (*headShard, entry) {
	if tableKey[0] != spaceRecord {
		return nil, entry{}
	}
	key := tableKey[recordPrefixLen:]
	e := entry{kind: kindRecord, p: partitionOfRow(tableKey), hash: ring.Hash(key), key: key}
	return h.shard(e.hash), e
}

func (h *heads) shard(hash uint64) *headShard {
	if !h.inUse() {
		return nil
	}
	return &h.shards[hash%uint64(len(h.shards))]
}

// get returns the entry of e's key, or nil. It is valid while mu is held.
func (sh *headShard) get(e *entry) (cached []byte) {
	if at, ok := sh.index.get(e.hash); ok {
		cached, _, _ = sh.cache.at(at, e, 0)
	}
	return cached
}

// set makes e.value the entry of e's key. An empty one forgets the key. The caller holds mu.
func (sh *headShard) set(e *entry) {
	if len(e.value) == 0 || !sh.cache.put(e, true, 0) {
		sh.index.drop(e.hash)
	}
}

// follow records rows that the table has taken. If that has failed, it may have taken any of them.
func (h *heads) follow(rows []Row, failure error) {
	if failure != nil {
		h.distrust()
	}
	var room [maxHeadEntry]byte
	for _, r := range rows {
		sh, e := h.locate(r.Key)
		if sh == nil {
			continue
		}
		if !r.Delete {
			e.value = appendHeadEntry(room[:0], r.Key, r.Value)
		}
		sh.mu.Lock()
		sh.writes++
		sh.set(&e)
		sh.mu.Unlock()
	}
}

// appendHeadEntry appends the entry for a row. It appends nothing for a marker, or for a row that fails its checksum.
func appendHeadEntry(dst, tableKey, row []byte) []byte {
	if isPointer(row) {
		if _, err := parsePointer(tableKey, row); err != nil {
			return dst
		}
		return append(dst, row...)
	}
	if record.Check(tableKey[recordPrefixLen:], row) != nil {
		return dst
	}
	head := row[:record.HeadLen(row)]
	dst = binary.LittleEndian.AppendUint32(append(dst, inTableTag), uint32(len(row)-len(head)))
	return append(dst, head...)
}

// splitHeadEntry returns the head of the record that an entry stands for, and the length of its value.
func splitHeadEntry(cached []byte) (head []byte, omitted int) {
	switch cached[0] {
	case inTableTag:
		return cached[inTableHeaderLen:], int(binary.LittleEndian.Uint32(cached[1:]))
	case sharedTag:
		head = cached[sharedHeaderLen:]
	default:
		head = cached[pointerHeaderLen:]
	}
	return head, pointedLength(cached) - len(head)
}

// entry is headShard.get that also asks the filter. The caller holds the mutex of sh.
func (h *heads) entry(sh *headShard, e *entry, tableKey []byte) []byte {
	cached := sh.get(e)
	if cached == nil && h.lacks(sh, e.hash, tableKey) {
		return absentEntry
	}
	return cached
}

// peek appends the entry of a key to dst, if there is one.
func (h *heads) peek(dst []byte, want *entry) []byte {
	sh := h.shard(want.hash)
	if sh == nil {
		return dst
	}
	var room [recordPrefixLen + record.MaxInternalKey]byte
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return append(dst, h.entry(sh, want, appendTableKey(room[:0], want.p, want.key))...)
}

// read is table.Get through the cache. With headOnly, a record that lies in the table may come without its value.
func (h *heads) read(table Table, dst, tableKey []byte, headOnly bool) (row []byte, found bool, err error) {
	sh, e := h.locate(tableKey)
	if sh == nil {
		return table.Get(dst, tableKey)
	}
	sh.mu.Lock()
	writes := sh.writes
	row, found, known := appendCachedRow(dst, h.entry(sh, &e, tableKey), headOnly)
	sh.mu.Unlock()
	if known {
		return row, found, nil
	}

	if row, found, err = table.Get(dst, tableKey); err != nil {
		return row, found, err
	}
	var room [maxHeadEntry]byte
	if e.value = absentEntry; found {
		e.value = appendHeadEntry(room[:0], tableKey, row[len(dst):])
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	// After a write, the row may be older than the entry. Otherwise they differ only if the table has lost a row.
	if sh.writes == writes && !bytes.Equal(sh.get(&e), e.value) {
		sh.set(&e)
	}
	return row, found, nil
}

// appendCachedRow appends the row that an entry stands for, if the entry has all that is needed.
func appendCachedRow(dst, cached []byte, headOnly bool) (row []byte, found, known bool) {
	switch {
	case cached == nil:
		return dst, false, false
	case cached[0] == absentTag:
		return dst, false, true
	case cached[0] != inTableTag:
		return append(dst, cached...), true, true
	}
	head, omitted := splitHeadEntry(cached)
	if omitted > 0 && !headOnly {
		return dst, false, false
	}
	return append(dst, head...), true, true
}
