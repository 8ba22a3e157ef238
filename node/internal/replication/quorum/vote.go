package quorum

import (
	"kai/node/internal/replication/receipt"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// A vote tells the origin of a forwarded mutation that one replica has accepted its proposal. This file sends votes,
// and vote_count.go counts them. See "Votes" in DESIGN.md.

// askForVotes returns the Origins of the lane's proposal with that note. They are valid until its next one.
func (c *Coordinator) askForVotes(l *lane, batch []*mutation, f fold, note []byte) []byte {
	if len(note) == 0 {
		return nil
	}
	l.origins = l.origins[:0]
	for i, m := range batch {
		if len(m.origins) == 0 || !f.did[i] || !receipt.Repeats(&f.res[i]) {
			continue
		}
		for id := range m.origins.IDs {
			if more := l.origins.Add(id, m.origins.Voters()); len(more) <= message.MaxOrigins {
				l.origins = more
			}
		}
	}
	return l.origins
}

// voter waits for the local replica's answer to an accept.
type voter struct {
	c       *Coordinator
	next    message.Completion
	ballot  record.Ballot
	note    []byte
	origins receipt.Origins
	self    []byte // this node's ID
}

// Watch makes this node vote if a request asks for that, and adds a value that it leaves to this node. The local
// replica must get the request next.
func (c *Coordinator) Watch(call *message.Call) {
	if call.Kind != message.Accept {
		return
	}
	if c.supplyValue(call); len(call.Origins) == 0 {
		return
	}
	v := c.voters.Get().(*voter)
	v.ballot = record.PeekBallot(call.Request.Record)
	v.note = append(v.note[:0], call.Request.Items...)
	v.origins = append(v.origins[:0], call.Origins...)
	v.next, call.Completion = call.Completion, v
}

// Done votes if the replica has acknowledged the accept, which it does only once the record is durable. It then passes
// the answer on.
func (v *voter) Done(call *message.Call) {
	if call.Reply.Status == message.OK {
		v.vote()
	}
	call.Completion, v.next = v.next, nil
	v.c.voters.Put(v)
	call.Completion.Done(call)
}

// vote sends the note to each origin. The links are flushed together with the acknowledgement.
func (v *voter) vote() {
	c, call := v.c, v.c.call()
	defer c.recycle(call)
	v.self = append(v.self[:0], c.routes.Load().self...)
	for id := range v.origins.IDs {
		call.Request = message.Request{Kind: message.Vote, Ballot: v.ballot, Items: v.note, Timeout: c.opts.Timeout}
		field.SetSender(&call.Request, v.self)
		call.Completion = ignore{}
		if string(id) == string(v.self) {
			c.Count(call)
		} else {
			c.opts.Peer(id).Send(call)
		}
	}
}
