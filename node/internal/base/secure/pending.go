package secure

import (
	"net"
	"slices"
	"sync"
)

// Pending bounds the connections that have not authenticated yet. A new connection always gets a place: at the limit,
// the source that holds the most places loses its oldest. Stalled connections therefore cannot keep anyone out.
type Pending struct {
	// Limit is the number of places.
	Limit int

	mu      sync.Mutex
	waiting []*waiter // oldest first
	held    map[string]int
}

type waiter struct {
	conn   net.Conn
	source string
}

// Add gives conn a place, and may close another connection for it. release frees the place; further calls do nothing.
func (p *Pending) Add(conn net.Conn) (release func()) {
	w := &waiter{conn, Source(conn.RemoteAddr().String())}
	p.mu.Lock()
	if p.held == nil {
		p.held = map[string]int{}
	}
	p.waiting = append(p.waiting, w)
	p.held[w.source]++
	var evicted *waiter
	if len(p.waiting) > p.Limit {
		// Of several maximal elements, MaxFunc returns the first.
		evicted = slices.MaxFunc(p.waiting, func(a, b *waiter) int { return p.held[a.source] - p.held[b.source] })
		p.remove(evicted)
	}
	p.mu.Unlock()
	if evicted != nil {
		_ = evicted.conn.Close()
	}
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.remove(w)
	}
}

func (p *Pending) remove(w *waiter) {
	i := slices.Index(p.waiting, w)
	if i < 0 {
		return
	}
	p.waiting = slices.Delete(p.waiting, i, i+1)
	if p.held[w.source]--; p.held[w.source] == 0 {
		delete(p.held, w.source)
	}
}
