package peer

import (
	"context"
	"sync"

	"kai/node/internal/wire/message"
)

// bulkLane is a second connection to a peer for large frames, so that heartbeats and small calls do not wait behind
// them. It is an ordinary link, which every release accepts. It is opened by the first large call.
type bulkLane struct {
	*Client
	once   sync.Once
	wanted chan struct{} // closed by the first large call
}

func newBulkLane(o ClientOptions) *bulkLane {
	o.BulkBytes, o.Up, o.Logger = 0, nil, o.Logger.With("lane", "bulk")
	return &bulkLane{Client: NewClient(o), wanted: make(chan struct{})}
}

// run keeps the lane connected from its first use until ctx ends.
func (b *bulkLane) run(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-b.wanted:
		_ = b.Run(ctx) // returns nil when ctx ends
	}
}

// bulkLink returns the bulk lane's link, or nil.
func (c *Client) bulkLink() *link {
	if c.bulk == nil {
		return nil
	}
	return c.bulk.link.Load()
}

// isBulk reports whether the request is large, or its reply may be.
func (c *Client) isBulk(q *message.Request) bool {
	return q.Bulk || q.Kind == message.Transfer || len(q.Record)+len(q.Op.Value) >= c.opts.BulkBytes ||
		len(q.Items) >= c.opts.BulkBytes && q.Kind != message.ReadMany
}

// send is link.send on the lane's link. Unreachable means that nothing was queued, so the main link may take the call.
func (b *bulkLane) send(call *message.Call) message.Status {
	if l := b.link.Load(); l != nil {
		return l.send(call)
	}
	b.once.Do(func() { close(b.wanted) })
	return message.Unreachable
}

// add counts the bulk lane's traffic. Connections, failures and the round-trip time remain the main link's.
func (s *Stats) add(bulk Stats) {
	s.FramesIn += bulk.FramesIn
	s.FramesOut += bulk.FramesOut
	s.BytesIn += bulk.BytesIn
	s.BytesOut += bulk.BytesOut
	s.Reads += bulk.Reads
	s.Writes += bulk.Writes
	s.Timeouts += bulk.Timeouts
	s.Busy += bulk.Busy
	s.Late += bulk.Late
	s.Pending += bulk.Pending
	s.QueuedBytes += bulk.QueuedBytes
}
