package store

import (
	"bytes"
	"sync"
)

// shards of the overlay's index and of the cache. A power of two; enough that the goroutines of a
// large machine seldom meet, few enough that empty ones cost nothing.
const numShards = 64

// shard is the part of memory that answers for some of the keys.
type shard struct {
	mu sync.Mutex
	// seq counts the writes made visible here. A reader who brings a value from the table may put
	// it in the cache only if seq is what it was before he looked: else the value may be older than
	// one that has come and, meanwhile, gone into the table.
	seq uint64
	// index has, for a hash, the place of what is newest in memory: an entry of the overlay, or what
	// is cached of the table.
	index index[where]
	// twins holds keys of the overlay whose hash another key of it has in index. xxhash is no match
	// for someone who wants collisions, so they must cost speed at most.
	twins map[string]ref
	cache cache
	// holders leads from a touch to the entry with its value, if that was in the overlay when the touch came, and from
	// that entry to itself. Entries up to settled have left the overlay.
	holders map[ref]ref
	settled ref

	hits, misses int64
}

// where is a ref with inOverlay set, or a place in the cache.
type where uint64

const inOverlay where = 1 << 63 // chunk ids run out long before

func newShards(cacheBytes int64, memory *arena) []shard {
	shards := make([]shard, numShards)
	for i := range shards {
		sh := &shards[i]
		sh.twins, sh.holders = map[string]ref{}, map[ref]ref{}
		sh.cache.init(&sh.index, memory, cacheBytes/numShards)
	}
	layOutCache(shards, memory)
	return shards
}

// The high bits of the hash make the partition; the low ones, the shard.
func (s *Store) shard(hash uint64) *shard { return &s.shards[hash%numShards] }

// is reports whether both speak of the same key of records, or of the same name of metas. Indexes hold
// no other kinds.
func (e *entry) is(o *entry) bool {
	return (e.kind == kindMeta) == (o.kind == kindMeta) && e.p == o.p && bytes.Equal(e.key, o.key)
}

// noRef is no entry's: chunk ids run out long before.
const noRef = ^ref(0)

// newest returns the newest entry of want's key in the overlay and its ref, or noRef. The caller
// holds mu; the entry's slices stay valid as long as that, or as the chunk is held.
func (sh *shard) newest(w window, want *entry) (entry, ref) {
	at, ok := sh.index.get(want.hash)
	var e entry
	if r := sh.newestAt(&e, w, want, at, ok); r != noRef {
		return e, r
	}
	return entry{}, noRef
}

// newestAt is newest after a lookup in the index. e is valid unless the result is noRef. Returning it by value would
// take a get beyond 4 KiB of stack, which doubles the stack of its connection.
func (sh *shard) newestAt(e *entry, w window, want *entry, at where, ok bool) ref {
	if ok && at&inOverlay != 0 {
		r := ref(at &^ inOverlay)
		if w.load(e, r); e.is(want) {
			return r
		}
	}
	if len(sh.twins) > 0 {
		if r, ok := sh.twins[string(want.tableKey(nil))]; ok {
			w.load(e, r)
			return r
		}
	}
	return noRef
}

// newestRef is newest for e, an entry of the overlay itself. The caller holds mu.
func (sh *shard) newestRef(w window, e *entry) ref {
	if len(sh.twins) > 0 {
		_, r := sh.newest(w, e)
		return r
	}
	// No two keys of the overlay have one hash, so what is there is e's key: spare the look at it.
	if at, ok := sh.index.get(e.hash); ok && at&inOverlay != 0 {
		return ref(at &^ inOverlay)
	}
	return noRef
}

// setDirty makes r, which is e's, the newest of its key, in the place of what is cached. The caller
// holds mu.
func (sh *shard) setDirty(w window, e *entry, r ref) {
	if sh.seq++; e.omitted > 0 {
		sh.linkTouch(w, e, r)
	}
	if len(sh.twins) > 0 {
		if _, ok := sh.twins[string(e.tableKey(nil))]; ok {
			sh.twins[string(e.tableKey(nil))] = r
			return
		}
	}
	if have, ok := sh.index.get(e.hash); ok && have&inOverlay != 0 {
		if old := w.at(ref(have &^ inOverlay)); !old.is(e) {
			sh.twins[string(e.tableKey(nil))] = r
			return
		}
	}
	sh.index.put(e.hash, where(r)|inOverlay)
}

// settle takes e, whose ref is r and which is in the table by now, out of the overlay and, if it is a whole
// record and the newest of its key, into the cache. Of a purged key nothing stays: who asks for one
// has the table tell. The caller holds mu.
func (sh *shard) settle(e *entry, r ref, version uint32) {
	if sh.settled = r; len(sh.holders) > 0 {
		delete(sh.holders, r)
	}
	if at, ok := sh.index.get(e.hash); ok && at == where(r)|inOverlay {
		if e.kind != kindRecord || e.omitted > 0 || !sh.cache.put(e, true, version) {
			sh.index.drop(e.hash)
		}
	} else if len(sh.twins) > 0 {
		k := string(e.tableKey(nil))
		if have, ok := sh.twins[k]; ok && have == r {
			delete(sh.twins, k)
		}
	}
}

// keep puts what the table says of e into the cache. The caller holds mu.
func (sh *shard) keep(e *entry, present bool, version uint32) {
	at, ok := sh.index.get(e.hash)
	if ok && at&inOverlay != 0 {
		return // another key's
	}
	if !sh.cache.put(e, present, version) && ok {
		sh.index.drop(e.hash)
	}
}
