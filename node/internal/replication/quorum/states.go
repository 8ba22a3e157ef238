package quorum

import (
	"context"
	"slices"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// statesBytes is where ChosenStates ends a batch.
const statesBytes = 256 << 10

// ChosenStates reads a prefix of keys, which belong to partition p, in one round trip. For each key of the prefix it
// returns the local replica's encoded state if a write quorum holds the same ballot, and otherwise nil; ChosenState
// decides those. The prefix is not empty. The states lie in buffer, which is returned for reuse.
func (c *Coordinator) ChosenStates(p ring.Partition, keys [][]byte, buffer []byte) (states [][]byte, _ []byte) {
	keys = keys[:min(len(keys), message.MaxItems)]
	g := c.routes.Load().group(p)
	if g.self < 0 {
		return make([][]byte, len(keys)), buffer
	}
	buffer = buffer[:0]
	var items []byte
	for _, key := range keys {
		at := len(buffer)
		buffer = c.appendLocal(buffer, p, g, key)
		states = append(states, buffer[at:len(buffer):len(buffer)])
		items = message.AppendItem(items, message.Item{Epoch: g.conf.Epoch, Digest: true, Key: key})
		if len(buffer) >= statesBytes {
			break
		}
	}
	self := mask(1) << g.self
	holders := slices.Repeat([]mask{self}, len(states))
	type answers struct {
		from  mask
		items []byte // nil after a failure
	}
	var calls replicas.Calls[answers]
	q := message.Request{Kind: message.ReadMany, Items: items, Timeout: c.opts.Timeout / 4}
	asked := self
	for !g.writes(asked) {
		i := g.pick(asked, 0, uint64(p), clock.Now())
		asked |= 1 << i
		calls.Send(g.members[i].replica, q, func(reply *message.Reply) answers {
			if reply.Status != message.OK {
				return answers{}
			}
			return answers{1 << i, slices.Clone(reply.Items)}
		})
	}
	for reply := range calls.Results(context.Background()) {
		for k, rest := 0, reply.items; k < len(states); k++ {
			a, next, ok := message.NextAnswer(rest)
			if !ok {
				break
			}
			if rest = next; a.Status == message.OK && a.Ballot == record.PeekBallot(states[k]) {
				holders[k] |= reply.from
			}
		}
	}
	for k := range states {
		if len(states[k]) == 0 || !g.writes(holders[k]) {
			states[k] = nil
		}
	}
	return states, buffer
}

// appendLocal appends the local replica's state of key, if it has one and answers.
func (c *Coordinator) appendLocal(dst []byte, p ring.Partition, g *Group, key []byte) []byte {
	self, hash := g.members[g.self], ring.Hash(key)
	if s, _, enc, known := self.local.ReadNow(dst, p, g.conf.Epoch, hash, key); known && s == message.OK {
		return enc
	}
	reply := replicas.Ask(context.Background(), self.replica, message.Request{
		Kind: message.Read, Partition: p, Epoch: g.conf.Epoch, Hash: hash, Key: key, Timeout: c.opts.Timeout / 4,
	})
	return append(dst, reply.Record...)
}

// ChosenState makes one attempt to read the chosen state of key, which is empty if the key was never written. Like a
// get, and unlike Chosen, it writes the newest state of a read quorum back and waits for no further replica.
func (c *Coordinator) ChosenState(key []byte) (enc []byte, ok bool) {
	hash := ring.Hash(key)
	p, g := c.group(hash)
	req := message.Request{Kind: message.Read, Era: c.Era(), Hash: hash, Key: key}
	r := c.round(p, g, &req, readQuorum, c.opts.Timeout/4, trace{})
	won, settled := r.won(), g.writes(r.atMax)
	if !r.max.IsZero() {
		enc = slices.Clone(r.state)
	}
	r.release()
	if !won || settled || enc == nil {
		return enc, won
	}
	req = message.Request{Kind: message.Accept, Era: req.Era, Hash: hash, Key: key, Record: enc}
	w := c.round(p, g, &req, writeQuorum, c.opts.Timeout/4, trace{})
	defer w.release()
	return enc, w.won()
}
