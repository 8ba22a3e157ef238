package keyspace

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/record"
)

// flushBarrier orders clients' mutations behind the immediate flushes that this node received before them. Clients
// send flush_all without reading its reply, and expect the writes of their next connection to stay.
type flushBarrier struct {
	mu      sync.Mutex                      // serializes changes of running
	running atomic.Pointer[[]chan struct{}] // nil if empty; each channel is closed when its flush is lifted
}

// raise holds mutations back until lift is called, but for at most limit. A flush that is stuck therefore delays
// only the writes at its start.
func (b *flushBarrier) raise(limit time.Duration) (lift func()) {
	lifted := make(chan struct{})
	b.change(func(running []chan struct{}) []chan struct{} { return append(running, lifted) })
	once := sync.OnceFunc(func() {
		b.change(func(running []chan struct{}) []chan struct{} {
			return slices.DeleteFunc(running, func(c chan struct{}) bool { return c == lifted })
		})
		close(lifted)
	})
	timer := time.AfterFunc(limit, once)
	return func() {
		timer.Stop()
		once()
	}
}

// change replaces the running flushes by what edit makes of a copy.
func (b *flushBarrier) change(edit func([]chan struct{}) []chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var running []chan struct{}
	if old := b.running.Load(); old != nil {
		running = slices.Clone(*old)
	}
	if running = edit(running); len(running) == 0 {
		b.running.Store(nil)
	} else {
		b.running.Store(&running)
	}
}

// await waits for the flushes that are running now if ops has a mutation, and returns how long that took.
func (b *flushBarrier) await(ops []record.Op) time.Duration {
	running := b.running.Load()
	if running == nil || !slices.ContainsFunc(ops, func(op record.Op) bool { return op.Mutates() }) {
		return 0
	}
	began := time.Now()
	for _, lifted := range *running {
		<-lifted
	}
	return time.Since(began)
}
