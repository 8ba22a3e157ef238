// Package admission slows clients to the rate at which the cluster commits, and bounds the memory of large values.
// A connection waits here before its request's timeout starts, and its socket is not read meanwhile. See DESIGN.md.
package admission

import (
	"context"
	"sync/atomic"
	"time"

	"kai/node/internal/replication/quorum"
	"kai/node/internal/replication/session"
)

// defaultMaxWait outlasts a compaction stall on a slow disk.
const defaultMaxWait = 30 * time.Second

// Options configures a Controller.
type Options struct {
	// Open opens the sessions that execute what is admitted.
	Open session.Opener
	// Pressure reports whether the replicas of a key are ready for bulk writes. It must not block.
	Pressure func(key []byte) quorum.Pressure
	// WindowBytes bounds the bulk writes in flight, and likewise the bulk reads.
	WindowBytes int64
	// ReplyBytes bounds the large values that wait to be written to clients.
	ReplyBytes int64
	// RequestTimeout is the coordinator's. Admitted requests should take a small part of it.
	RequestTimeout time.Duration
	// MaxWait is how long a request waits before it is refused; 0 means 30 s.
	MaxWait time.Duration
}

// cause is what a request waits for.
type cause uint8

const (
	causeWrites cause = iota
	causeReads
	causeReplies
	causeBacklog
	numCauses
)

// causeNames appear in metric labels and must not change.
var causeNames = [numCauses]string{"writes", "reads", "replies", "backlog"}

// Controller admits the requests of one node's clients. It is safe for concurrent use.
type Controller struct {
	opts                   Options
	writes, reads, replies window
	stopped                chan struct{} // closed when requests may wait no longer
	waits                  [numCauses]waitCounters
}

type waitCounters struct {
	waiting         atomic.Int64
	waited, refused atomic.Int64 // nanoseconds, operations
}

// New returns a Controller.
func New(o Options) *Controller {
	if o.MaxWait <= 0 {
		o.MaxWait = defaultMaxWait
	}
	c := &Controller{opts: o, stopped: make(chan struct{})}
	c.writes.adapt(o.WindowBytes, o.RequestTimeout)
	c.reads.adapt(o.WindowBytes, o.RequestTimeout)
	c.replies.size = o.ReplyBytes
	return c
}

// Run waits for ctx to end. One request timeout later, requests that would have to wait are refused.
func (c *Controller) Run(ctx context.Context) error {
	<-ctx.Done()
	time.AfterFunc(c.opts.RequestTimeout, func() { close(c.stopped) })
	return nil
}

// Starved reports that gets are waiting for other connections' replies to be written.
func (c *Controller) Starved() bool { return c.waits[causeReplies].waiting.Load() > 0 }

// Stats describes one thing that requests wait for.
type Stats struct {
	// Cause is writes, reads, replies or backlog.
	Cause string
	// Bytes are in use, of Limit. Both are 0 for backlog.
	Bytes, Limit int64
	// Waiting counts the connections that wait now.
	Waiting int64
	// Waited is the sum of the waits that have ended, and Refused counts the operations that waited in vain.
	Waited  time.Duration
	Refused int64
}

// Stats returns one entry for each cause, in a fixed order.
func (c *Controller) Stats() []Stats {
	all := make([]Stats, numCauses)
	for k := range numCauses {
		t := &c.waits[k]
		all[k] = Stats{
			Cause: causeNames[k], Waiting: t.waiting.Load(), Waited: time.Duration(t.waited.Load()),
			Refused: t.refused.Load(),
		}
		if w := c.window(k); w != nil {
			all[k].Bytes, all[k].Limit = w.usage()
		}
	}
	return all
}

// window returns the window that a cause waits for, or nil.
func (c *Controller) window(k cause) *window {
	return [numCauses]*window{causeWrites: &c.writes, causeReads: &c.reads, causeReplies: &c.replies}[k]
}

// wait blocks until ready is closed or the pause is over. It reports false if the request is to be refused instead.
// Either channel may be nil.
func (c *Controller) wait(k cause, ready <-chan struct{}, pause <-chan time.Time, deadline time.Time) bool {
	t, began := &c.waits[k], time.Now()
	t.waiting.Add(1)
	timeout := time.NewTimer(deadline.Sub(began))
	defer func() {
		timeout.Stop()
		t.waiting.Add(-1)
		t.waited.Add(int64(time.Since(began)))
	}()
	select {
	case <-ready:
		return true
	case <-pause:
		return true
	case <-timeout.C:
	case <-c.stopped:
	}
	return false
}

// acquire takes bytes of k's window, waiting its turn until the deadline.
func (c *Controller) acquire(k cause, f *flow, bytes int64, deadline time.Time) bool {
	w := c.window(k)
	ticket := w.acquire(f, bytes)
	return ticket == nil || c.wait(k, ticket.granted, nil, deadline) || !w.cancel(f, ticket)
}
