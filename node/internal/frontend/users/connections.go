package users

import (
	"container/list"
	"context"
	"sync"
	"time"
)

// minWaiting is how many logins of a user may wait for a place even if its limit is lower. More than that, and more
// than the limit, are refused at once, so that one user's excess cannot fill the node's connections.
const minWaiting = 64

// connections counts a user's open connections, and queues the logins that wait for one of them to close.
type connections struct {
	mu      sync.Mutex
	open    int64
	waiting list.List // of *waiter, oldest first
}

type waiter struct {
	limit    int64
	admitted chan struct{} // closed, under connections.mu, once the waiter is counted
}

// Connect counts a connection. If the account has limit of them already, it waits for one to close, and reports false
// if none does within patience or before ctx ends. A limit of 0 is none.
func (a *Account) Connect(ctx context.Context, limit int64, patience time.Duration) bool {
	c := &a.connections
	counted, place := c.enter(limit)
	if place == nil {
		return counted
	}
	select {
	case <-place.Value.(*waiter).admitted:
	case <-ctx.Done():
	case <-time.After(patience):
	}
	return c.stopWaiting(place)
}

// enter counts a connection, or else returns its place in the queue unless that is full.
func (c *connections) enter(limit int64) (counted bool, place *list.Element) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case limit == 0 || c.open < limit:
		c.open++
		return true, nil
	case int64(c.waiting.Len()) >= max(limit, minWaiting):
		return false, nil
	}
	return false, c.waiting.PushBack(&waiter{limit, make(chan struct{})})
}

// stopWaiting leaves the queue, and reports whether the connection has been counted meanwhile.
func (c *connections) stopWaiting(place *list.Element) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case <-place.Value.(*waiter).admitted:
		return true
	default:
		c.waiting.Remove(place)
		return false
	}
}

// Disconnect undoes Connect. The login that has waited longest gets the place, so that newer ones cannot starve it.
func (a *Account) Disconnect() {
	c := &a.connections
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open--
	if first := c.waiting.Front(); first != nil && c.open < first.Value.(*waiter).limit {
		c.open++
		close(c.waiting.Remove(first).(*waiter).admitted)
	}
}

func (c *connections) count() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.open
}
