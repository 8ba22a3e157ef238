package topology

import (
	"context"

	"kai/node/internal/cluster"
	"kai/node/message"
	"kai/node/placement"
)

// Serves reports whether Serve answers peer requests of this kind.
func Serves(kind message.Kind) bool {
	switch kind {
	case message.Configurations, message.Digests, message.Transfer, message.Report, message.Gather:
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
	case message.Transfer:
		go t.serveTransfer(call.Keep())
		return
	case message.Gather:
		if t.HasSlot() {
			t.mover.AnswerGather(call)
			return
		}
		call.Reply = message.Reply{Status: message.NotVoting}
	default:
		call.Reply = message.Reply{Status: message.Unsupported}
	}
	call.Completion.Done(call)
}

// serveTransfer sends one page of a partition. The size of a page is known only afterwards, so each request waits
// until the pages before it are within the rate.
func (t *Topology) serveTransfer(call *message.Call) {
	pacer := t.o.Pacer
	valid := int64(call.Partition) < int64(t.o.Founding.Partitions) // the replica rejects the others
	if valid && t.o.Unthrottled != nil && t.o.Unthrottled(call.Partition) {
		pacer = nil
	}
	pacer.Spend(context.Background(), 0) // the pacer bounds this wait
	if len(call.Key) == 0 {
		pacer.Charge(placement.PartitionCost)
	}
	t.o.Replica.Send(&message.Call{Request: call.Request, Completion: cluster.Completion(func(page *message.Call) {
		pacer.Charge(len(page.Reply.Items))
		call.Reply = page.Reply
		call.Completion.Done(call)
	})})
}
