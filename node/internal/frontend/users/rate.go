package users

import (
	"container/list"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// Rate is a token bucket that holds one second's worth of requests, with a queue of the connections that wait for it.
//
// A waiter takes its token only when it reaches the front. A reservation would be simpler, but cannot be given back
// once others have been made behind it, so clients that time out would use up the rate of those that still wait.
type Rate struct {
	mu     sync.Mutex
	bucket *rate.Limiter
	queue  list.List // of *Place
}

func newRate(perSecond int) *Rate {
	return &Rate{bucket: rate.NewLimiter(rate.Limit(perSecond), perSecond)}
}

// Take takes a token if there is one and nobody waits. more reports that another one is left.
func (r *Rate) Take() (taken, more bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if r.queue.Len() > 0 || !r.bucket.AllowN(now, 1) {
		return false, false
	}
	return true, r.bucket.TokensAt(now) >= 1
}

// timeUntil returns how long it takes until the bucket has produced that many tokens. The caller holds r.mu.
func (r *Rate) timeUntil(tokens int) time.Duration {
	missing := max(0, float64(tokens)-r.bucket.Tokens())
	return time.Duration(missing / float64(r.bucket.Limit()) * float64(time.Second))
}

// Borrow counts a request that could not wait. The bucket goes into debt, unless the last waiter would then have to
// wait for longer than bound.
func (r *Rate) Borrow(bound time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.timeUntil(r.queue.Len()+1) <= bound {
		r.bucket.Reserve()
	}
}

// Debt returns how long it takes until the borrowed tokens have been repaid.
func (r *Rate) Debt() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.timeUntil(0)
}

// Place is a position in the queue of a Rate. It belongs to one goroutine, which must call Leave.
type Place struct {
	rate    *Rate
	element *list.Element
	first   chan struct{} // closed when the place reaches the front
}

// Join returns a place at the end of the queue, or nil if its wait would be longer than bound.
func (r *Rate) Join(bound time.Duration) *Place {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.timeUntil(r.queue.Len()+1) > bound {
		return nil
	}
	p := &Place{rate: r, first: make(chan struct{})}
	if p.element = r.queue.PushBack(p); r.queue.Len() == 1 {
		close(p.first)
	}
	return p
}

// Take takes a token if there is one and p is at the front.
func (p *Place) Take() bool {
	r := p.rate
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.queue.Front() == p.element && r.bucket.Allow()
}

// Sleep returns when Take is worth another try, and after bound at the latest.
func (p *Place) Sleep(bound time.Duration) {
	r, first := p.rate, p.first
	r.mu.Lock()
	if r.queue.Front() == p.element {
		bound, first = min(bound, r.timeUntil(1)+1), nil // rounded up
	}
	r.mu.Unlock()
	select {
	case <-first:
	case <-time.After(bound):
	}
}

// Leave removes p from the queue.
func (p *Place) Leave() {
	r := p.rate
	r.mu.Lock()
	defer r.mu.Unlock()
	wasFirst := r.queue.Front() == p.element
	if r.queue.Remove(p.element); wasFirst && r.queue.Len() > 0 {
		close(r.queue.Front().Value.(*Place).first)
	}
}
