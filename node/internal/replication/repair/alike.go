package repair

import (
	"context"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
)

// together is how many partitions members are asked about at a time. What is said of them to one peer is one write, and so is
// its answer: of 1,024 partitions nearly all are alike, and a round trip for each of them was nearly all that a pass cost.
const together = 64

// alike returns, for each of parts, the other members that hold the same records as this node. It is only a first
// check, which omits a member that would have to read its disk or that has a write in flight.
func (r *Repairer) alike(ctx context.Context, parts []ring.Partition) [][]ring.NodeID {
	type answer struct {
		part int // index in parts
		id   ring.NodeID
		same bool
	}
	var calls replicas.Calls[answer]
	for i, p := range parts {
		c := r.o.Configuration(p)
		q := message.Request{Kind: message.Sums, Partition: p, Epoch: c.Epoch, Timeout: r.o.Timeout}
		field.FromMemory.Set(&q, true)
		own := r.send(ctx, r.o.Self, q)
		if own.Status != message.OK {
			continue
		}
		q.Items = replicas.Root(replicas.ParseSums(own.Items))
		for _, id := range c.Members {
			if id != r.o.Self && r.o.Peer(id).Healthy() {
				calls.Queue(id, r.o.Peer(id), q, func(reply *message.Reply) answer {
					return answer{i, id, reply.Status == message.OK && len(reply.Items) == 0}
				})
			}
		}
	}
	all := make([][]ring.NodeID, len(parts))
	for a := range calls.Results(ctx) {
		if a.same {
			all[a.part] = append(all[a.part], a.id)
		}
	}
	return all
}
