package store

import "encoding/binary"

// cacheLoan is the memory that the record cache has given up for table indexes and heads. Its unit is a stripe: the
// blocks that have the same number in all shards. Only indexLoop uses it.
type cacheLoan struct {
	memory  *arena
	stripes int
}

// layOutCache places the cache at the start of a new arena, stripe by stripe. A stripe can then be released without
// splitting huge pages, which the kernel would fill again.
func layOutCache(shards []shard, memory *arena) {
	if memory.mem == nil {
		return // blocks come from the heap when they are needed
	}
	for stripe := range shards[0].cache.blocks {
		for i := range shards {
			c := &shards[i].cache
			c.blocks[stripe] = memory.alloc(c.block)
		}
	}
}

// lendCache shrinks the cache by bytes, rounded down to stripes, in place of any earlier loan.
func (s *Store) lendCache(bytes int64) {
	first := &s.shards[0].cache
	total, stripe := cap(first.blocks), numShards*first.block
	if total == 0 {
		return
	}
	want := min(int(bytes/int64(stripe)), total-1)
	if want < s.loan.stripes && bytes > 0 { // compactions make the size fluctuate, and each loan evicts records
		want = min(int(bytes/int64(stripe/2)+1)/2, s.loan.stripes)
	}
	if want == s.loan.stripes {
		return
	}
	for i := range s.shards {
		sh := &s.shards[i]
		sh.mu.Lock()
		sh.cache.resize(total - want)
		sh.mu.Unlock()
	}
	if s.loan.stripes = want; s.loan.memory.mem != nil {
		releasePages(s.loan.memory.mem, (total-want)*stripe, total*stripe)
	}
}

// resize makes the cache use its first n blocks, and evicts the entries of the others.
func (c *cache) resize(n int) {
	for i := n; i < len(c.blocks); i++ {
		for off := 0; off < c.sizes[i]; off += cacheSizeAt(c.blocks[i][off:]) {
			hash := binary.LittleEndian.Uint64(c.blocks[i][off:])
			if at, ok := c.index.get(hash); ok && at == where((i*c.block+off)/8) {
				c.index.drop(hash)
			}
		}
		if c.sizes[i] = 0; c.memory.mem == nil {
			c.blocks[i] = nil
		}
	}
	c.blocks, c.head = c.blocks[:n], min(c.head, n-1)
}
