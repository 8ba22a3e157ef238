// Package replicas is the client through which a node's components ask replicas and other nodes. It sends requests
// with a deadline, pages through partitions, compares leaves and decides quorums. See DESIGN.md.
package replicas

import (
	"context"
	"iter"
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

// Sender takes requests for one node. It is the local replica, a link to a peer, or a Handler.
type Sender interface {
	Send(*message.Call)
	Flush()
}

// Handler is a Sender that serves requests in this process.
type Handler func(*message.Call)

// Send calls h.
func (h Handler) Send(call *message.Call) { h(call) }

// Flush does nothing.
func (Handler) Flush() {}

// Route returns peers with local in the place of self. It is for requests that a component other than the replica
// serves.
func Route[S Sender](self ring.NodeID, local Handler, peers func(ring.NodeID) S) func(ring.NodeID) Sender {
	return func(id ring.NodeID) Sender {
		if id == self {
			return local
		}
		return peers(id)
	}
}

// localPatience is how many times longer background work waits for its own disk than for a peer.
const localPatience = 12

// Patience returns the timeout of a request of background work. The local replica gets longer, because no other node
// can answer in its place, and asking again would only add a second scan to a slow disk.
func Patience(timeout time.Duration, local bool) time.Duration {
	if local {
		return localPatience * timeout
	}
	return timeout
}

// Ask sends a request and returns a copy of the reply. The status is TimedOut if q.Timeout passes or ctx ends first;
// the request may then still take effect.
func Ask(ctx context.Context, to Sender, q message.Request) message.Reply {
	if ctx.Err() == nil {
		var calls Calls[message.Reply]
		calls.Send(to, q, Copy)
		for reply := range calls.Results(ctx) {
			return reply
		}
	}
	return message.Reply{Status: message.TimedOut}
}

// AskEach sends a request to each of the nodes before it returns. The sequence yields copies of their replies in the
// order of arrival, as Calls.Results does.
func AskEach[S Sender](
	ctx context.Context, peers func(ring.NodeID) S, ids []ring.NodeID, q message.Request,
) iter.Seq2[ring.NodeID, message.Reply] {
	type answer struct {
		from  ring.NodeID
		reply message.Reply
	}
	var calls Calls[answer]
	for _, id := range ids {
		calls.Send(peers(id), q, func(reply *message.Reply) answer { return answer{id, Copy(reply)} })
	}
	return func(yield func(ring.NodeID, message.Reply) bool) {
		calls.Results(ctx)(func(a answer) bool { return yield(a.from, a.reply) })
	}
}

// Succeeded waits for all replies and returns the nodes that answered OK.
func Succeeded(replies iter.Seq2[ring.NodeID, message.Reply]) Set {
	ok := Set{}
	for id, reply := range replies {
		ok[id] = reply.Status == message.OK
	}
	return ok
}

// Tell sends a request and discards the reply.
func Tell(to Sender, q message.Request) {
	to.Send(&message.Call{Request: q, Completion: discard{}})
	to.Flush()
}

type discard struct{}

// Done implements message.Completion.
func (discard) Done(*message.Call) {}

// Copy returns a reply that shares no buffer with its sender. The lists of a configuration are immutable.
func Copy(reply *message.Reply) message.Reply {
	c := *reply
	c.Record, c.Items, c.Result.Value = slices.Clone(c.Record), slices.Clone(c.Items), slices.Clone(c.Result.Value)
	return c
}
