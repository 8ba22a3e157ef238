package peer

import (
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// TestEveryKindIsCarried: a server hands every kind of request to its handler, and none for something else.
func TestEveryKindIsCarried(t *testing.T) {
	r := start(t, ClientOptions{}, ServerOptions{Handler: handle(func(c *message.Call) {
		c.Reply.Status, c.Reply.Result.Number = message.OK, uint64(c.Kind)
		c.Completion.Done(c)
	})}, false)
	for k := message.Read; k.String() != "unknown"; k++ {
		q := message.Request{Kind: k, Key: []byte("k"), Hash: ring.Hash([]byte("k")), Timeout: 5 * time.Second}
		switch k {
		case message.Kind(message.TypeReply):
			if k.String() != "reply" {
				t.Errorf("%s has the frame type of a reply", k)
			}
			continue
		case message.Accept:
			q.Record = record.Append(nil, q.Key, &record.Record{Kind: record.Value, Ballot: record.Ballot{Epoch: 1, Stamp: 2}})
		case message.ReadMany, message.Hints, message.Purge, message.Configurations, message.Digests,
			message.Changes, message.History, message.Fetch, message.Query, message.FlushState, message.Receipts,
			message.Vote:
			q.Items = message.AppendItem(nil, message.Item{Key: q.Key})
		}
		got := r.ask(q)
		r.client.Flush()
		if got.status() != message.OK || got.reply.Result.Number != uint64(k) {
			t.Errorf("%s: %s, as kind %d", k, got.reply.Status, got.reply.Result.Number)
			r.connected(t)
		}
	}
}
