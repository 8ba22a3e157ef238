package peer

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"kai/node/internal/test/testwait"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

func largeAccept(key string) message.Request {
	q := accept(key)
	r := record.Record{Ballot: q.Ballot, Kind: record.Value, Value: make([]byte, 1<<20)}
	q.Record = record.Append(nil, q.Key, &r)
	return q
}

func (r *rig) call(q message.Request) message.Status {
	o := r.ask(q)
	r.client.Flush()
	return o.status()
}

// openBulk makes a large call, which the main link carries, and waits for the lane that it opens.
func (r *rig) openBulk(t *testing.T) {
	t.Helper()
	q := read("first")
	q.Bulk = true
	if status := r.call(q); status != message.OK {
		t.Fatalf("the first large call: %s", status)
	}
	testwait.Until(t, "the bulk lane is up", r.client.bulk.Healthy)
}

func TestLargeCallsDoNotBlockSmallOnes(t *testing.T) {
	s, blocked, resume := newStore(), make(chan struct{}, 8), make(chan struct{})
	go s.commit(t.Context())
	handler := handle(func(call *message.Call) {
		if call.Kind != message.Read { // the connection is not read meanwhile
			blocked <- struct{}{}
			<-resume
		}
		s.Send(call)
	})
	r := start(t, ClientOptions{BulkBytes: 8 << 10}, ServerOptions{Handler: handler}, false)
	if r.call(read("small")); r.server.Stats().Connects != 1 {
		t.Error("the bulk lane was opened without a large call")
	}
	r.openBulk(t)
	large := []*once{r.ask(largeAccept("a")), r.ask(largeAccept("b"))}
	r.client.Flush()
	<-blocked
	if status := r.call(read("small")); status != message.OK {
		t.Errorf("a read beside large calls: %s", status)
	}
	heard := r.client.link.Load().heard.Load()
	testwait.Until(t, "a heartbeat is answered", func() bool { return r.client.link.Load().heard.Load() > heard })
	close(resume)
	for _, o := range large {
		if status := o.status(); status != message.OK {
			t.Errorf("a large call: %s", status)
		}
	}
	if stats := r.client.Stats(); stats.BytesOut < 2<<20 || stats.Connects != 1 {
		t.Errorf("stats: %+v", stats)
	}
}

// limitedDialer fails after some connections.
type limitedDialer struct{ left atomic.Int32 }

func (d *limitedDialer) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	if d.left.Add(-1) < 0 {
		return nil, net.ErrClosed
	}
	return new(net.Dialer).DialContext(ctx, network, addr)
}

func TestBrokenBulkLaneIsUnknownAndNeverResent(t *testing.T) {
	s, dialer := newStore(), &limitedDialer{}
	dialer.left.Store(2)
	r := start(t, ClientOptions{BulkBytes: 8 << 10, Dialer: dialer}, ServerOptions{Handler: s}, false)
	r.openBulk(t)
	sent := r.ask(largeAccept("a"))
	r.client.Flush()
	held := <-s.accepts
	r.client.bulkLink().fail(errSilent)
	if status := sent.status(); status != message.TimedOut {
		t.Errorf("a call that the peer has: %s", status)
	}
	held.Completion.Done(held)

	next := r.ask(largeAccept("b"))
	r.client.Flush()
	call := <-s.accepts
	call.Reply.Status = message.OK
	call.Completion.Done(call)
	if status := next.status(); string(call.Key) != "b" || status != message.OK {
		t.Errorf("without the lane, the peer got key %q and the call is %s", call.Key, status)
	}
}

func TestBacklogPrecedesTheReply(t *testing.T) {
	var backlogged atomic.Bool
	so := ServerOptions{Handler: newStore(), Backlogged: backlogged.Load}
	r := start(t, ClientOptions{BulkBytes: 8 << 10}, so, false)
	r.openBulk(t)
	for _, bulk := range []bool{false, true} {
		backlogged.Store(true)
		q := read("key")
		q.Bulk = bulk
		if r.call(q); r.client.Backlog() == 0 {
			t.Errorf("bulk=%v: no backlog is known after a reply", bulk)
		}
		backlogged.Store(false)
		testwait.Until(t, "the backlog ends", func() bool { return r.client.Backlog() == 0 })
	}
}
