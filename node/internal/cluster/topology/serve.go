package topology

import (
	"context"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/wire/message"
)

// Serves reports whether Serve answers peer requests of this kind.
func Serves(kind message.Kind) bool {
	switch kind {
	case message.Configurations, message.Digests, message.Transfer, message.Fetch, message.Report, message.Gather:
		return true
	}
	return false
}

// Serve answers a peer's request without blocking.
func (t *Topology) Serve(call *message.Call) {
	switch call.Kind {
	case message.Configurations:
		placement.Newer(call, t.o.Founding.Partitions, t.o.Table.Configuration)
	case message.Digests:
		placement.Differing(call, t.o.Founding.Partitions, t.o.Table.Configuration)
	case message.Report:
		call.Reply = message.Reply{Status: message.OK, Items: appendReport(nil, t.localReport())}
	case message.Transfer, message.Fetch:
		go t.serveTransfer(call.Keep())
		return
	case message.Gather:
		if t.HasSlot() {
			t.mover.AnswerGather(call)
			return
		}
		call.Reply = message.Reply{Status: message.NotVoting}
	default:
		call.Reply = message.Reply{Status: message.Invalid}
	}
	call.Completion.Done(call)
}

// serveTransfer sends one page of a partition. The size of a page is known only afterwards, so each request waits
// until the pages before it are within the rate.
func (t *Topology) serveTransfer(call *message.Call) {
	pacer := t.pacer(call.Partition)
	pacer.Spend(context.Background(), 0) // the pacer bounds this wait
	t.o.Replica.Send(&message.Call{Request: call.Request, Completion: cluster.Completion(func(page *message.Call) {
		pacer.Charge(pageCost(&call.Request, page.Reply.Items))
		call.Reply = page.Reply
		call.Completion.Done(call)
	})})
}

// pageCost returns the bytes to charge for a page. A Delta scans much more than it sends, so each of its pages but the
// last counts as a full one.
func pageCost(q *message.Request, page []byte) int {
	if _, more, _ := message.OpenPage(page); more && q.Delta().Since != 0 {
		return max(len(page), message.BulkPageBytes)
	}
	return len(page)
}

// pacer returns the pacer for sending pages of p. A nil pacer never waits.
func (t *Topology) pacer(p ring.Partition) *placement.Pacer {
	switch {
	case int64(p) >= int64(t.o.Founding.Partitions): // the replica rejects it
	case t.o.Unthrottled(p):
		return nil
	case len(t.o.Table.Configuration(p).Next) > 0 && t.pressing(p):
		return t.o.Pacer.Unbudgeted()
	}
	return t.o.Pacer
}

// pressing implements placement.Options.Pressing: p has too few replicas, or is moving away from a node that is down,
// has a hung disk or has a termination deadline.
func (t *Topology) pressing(p ring.Partition) bool {
	c, view := t.o.Table.Configuration(p), t.o.Membership.View()
	return len(c.Members) < t.o.Founding.Quorum.N || slices.ContainsFunc(c.Members, func(id ring.NodeID) bool {
		if slices.Contains(c.Next, id) {
			return false
		}
		info, _ := view.Find(id)
		return !info.Alive || info.Hung || t.o.HasDeadline(id)
	})
}
