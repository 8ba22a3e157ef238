package load

import (
	"container/list"
	"context"
	"sync"
)

// cache keeps the most recently used results of slow reads, within a limit in bytes. The newest is kept whatever its
// size. Concurrent requests for one key share a read.
type cache[K comparable, V any] struct {
	limit int64

	mu      sync.Mutex
	entries map[K]*cached[K, V]
	used    list.List // of the entries that have been read, most recent first
	bytes   int64
}

type cached[K comparable, V any] struct {
	key   K
	value V
	bytes int64
	err   error
	read  chan struct{} // closed when the fields above are set
	place *list.Element // nil until then
}

// peek returns a value that has been read.
func (c *cache[K, V]) peek(key K) (value V, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[key]
	if e == nil || e.place == nil {
		return value, false
	}
	c.used.MoveToFront(e.place)
	return e.value, true
}

// forget drops a value that has been read.
func (c *cache[K, V]) forget(key K) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[key]; e != nil && e.place != nil {
		c.used.Remove(e.place)
		c.bytes -= e.bytes
		delete(c.entries, key)
	}
}

// get returns the value of key, or waits for it until ctx ends. The read goes on regardless. Errors are not kept.
func (c *cache[K, V]) get(ctx context.Context, key K, read func() (V, int64, error)) (value V, err error) {
	c.mu.Lock()
	e := c.entries[key]
	if e == nil {
		if c.entries == nil {
			c.entries = map[K]*cached[K, V]{}
		}
		e = &cached[K, V]{key: key, read: make(chan struct{})}
		c.entries[key] = e
		go c.fill(e, read)
	} else if e.place != nil {
		c.used.MoveToFront(e.place)
	}
	c.mu.Unlock()
	select {
	case <-e.read:
		return e.value, e.err
	case <-ctx.Done():
		return value, ctx.Err()
	}
}

func (c *cache[K, V]) fill(e *cached[K, V], read func() (V, int64, error)) {
	e.value, e.bytes, e.err = read()
	defer close(e.read)
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.err != nil {
		delete(c.entries, e.key)
		return
	}
	e.place, c.bytes = c.used.PushFront(e), c.bytes+e.bytes
	for c.bytes > c.limit && c.used.Len() > 1 {
		oldest := c.used.Remove(c.used.Back()).(*cached[K, V])
		c.bytes -= oldest.bytes
		delete(c.entries, oldest.key)
	}
}
