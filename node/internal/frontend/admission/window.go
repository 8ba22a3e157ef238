package admission

import (
	"container/heap"
	"sync"
	"time"
)

const (
	// minWindow still lets several hundred small writes share a sync.
	minWindow = 256 << 10
	// baseEvery is how long the lowest latency is remembered, at least.
	baseEvery = 10 * time.Second
)

// window is a semaphore of bytes with a fair queue. A request that is larger than the window runs alone.
//
// The queue is weighted fair queueing with equal weights: a request's tag is the number of bytes that its connection
// will have been served with it, and the lowest tag goes first. Connections thus get equal bytes, and a small request
// passes large ones.
type window struct {
	mu         sync.Mutex
	size, used int64
	queue      tickets
	clock      int64 // bytes that a connection would have been served had it always been waiting
	serial     uint64

	// The rest is for a window that adapts its size.
	most     int64
	timeout  time.Duration
	shrunkAt time.Time
	lowest   [2]time.Duration // latency, in this period of baseEvery and in the one before; 0: none
	periodAt time.Time
}

// flow is one connection's place in a window's order.
type flow struct{ tag int64 }

// ticket is a request that waits.
type ticket struct {
	bytes, tag int64
	serial     uint64
	index      int // in the queue; -1 once granted
	granted    chan struct{}
}

// adapt makes the window follow latency, up to most bytes. It starts small, because the cluster may be slow.
func (w *window) adapt(most int64, requestTimeout time.Duration) {
	w.size, w.most, w.timeout = min(minWindow, most), most, requestTimeout
}

func (w *window) fits(bytes int64) bool { return w.used == 0 || w.used+bytes <= w.size }

// acquire takes bytes and returns nil, or returns a ticket to wait with.
func (w *window) acquire(f *flow, bytes int64) *ticket {
	w.mu.Lock()
	defer w.mu.Unlock()
	tag := max(f.tag, w.clock) + bytes
	f.tag = tag
	if (len(w.queue) == 0 || tag < w.queue[0].tag) && w.fits(bytes) {
		w.serve(bytes, tag)
		return nil
	}
	w.serial++
	t := &ticket{bytes: bytes, tag: tag, serial: w.serial, granted: make(chan struct{})}
	heap.Push(&w.queue, t)
	return t
}

// serve takes a request's bytes, and advances the clock by the share of them that each waiting connection is owed.
func (w *window) serve(bytes, tag int64) {
	w.used += bytes
	w.clock = max(w.clock, tag-bytes) + bytes/int64(len(w.queue)+1)
}

// tryAcquire takes bytes if they are free and nobody waits. With force it always takes them.
func (w *window) tryAcquire(bytes int64, force bool) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !force && (len(w.queue) > 0 || !w.fits(bytes)) {
		return false
	}
	w.used += bytes
	return true
}

// cancel withdraws t. It reports false if t has been granted meanwhile.
func (w *window) cancel(f *flow, t *ticket) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if t.index < 0 {
		return false
	}
	heap.Remove(&w.queue, t.index)
	f.tag -= t.bytes
	w.grant()
	return true
}

func (w *window) release(bytes int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.used -= bytes
	w.grant()
}

// finish is release for a request that was admitted at began. It resizes the window by the request's latency.
func (w *window) finish(bytes int64, began time.Time) {
	now := time.Now()
	took := now.Sub(began)
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case took <= w.target(now, took):
		if len(w.queue) > 0 { // only a window that limits anything has shown that it can be larger
			w.size = min(w.size+bytes/4, w.most)
		}
	case began.After(w.shrunkAt): // earlier requests saw the earlier window
		w.size, w.shrunkAt = max(w.size*3/4, min(minWindow, w.most)), now
	}
	w.used -= bytes
	w.grant()
}

// target records a latency and returns the highest one that shows no overload. Distant nodes and slow disks raise it,
// since a smaller window would not make them faster. It stays below the timeout of one consensus round.
func (w *window) target(now time.Time, took time.Duration) time.Duration {
	took = max(took, 1)
	if w.lowest[0] == 0 || now.Sub(w.periodAt) >= baseEvery {
		w.lowest, w.periodAt = [2]time.Duration{took, w.lowest[0]}, now
	}
	w.lowest[0] = min(w.lowest[0], took)
	base := w.lowest[0]
	if w.lowest[1] > 0 {
		base = min(base, w.lowest[1])
	}
	return min(max(w.timeout/20, 2*base), w.timeout/4)
}

// grant admits waiting requests in order while they fit.
func (w *window) grant() {
	for len(w.queue) > 0 && w.fits(w.queue[0].bytes) {
		t := heap.Pop(&w.queue).(*ticket)
		w.serve(t.bytes, t.tag)
		close(t.granted)
	}
}

func (w *window) usage() (used, size int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.used, w.size
}

// tickets implements heap.Interface: by tag, then by arrival.
type tickets []*ticket

func (q tickets) Len() int { return len(q) }

func (q tickets) Less(i, j int) bool {
	return q[i].tag < q[j].tag || q[i].tag == q[j].tag && q[i].serial < q[j].serial
}

func (q tickets) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].index, q[j].index = i, j
}

func (q *tickets) Push(x any) {
	t := x.(*ticket)
	t.index = len(*q)
	*q = append(*q, t)
}

func (q *tickets) Pop() any {
	last := len(*q) - 1
	t := (*q)[last]
	(*q)[last], *q, t.index = nil, (*q)[:last], -1
	return t
}
