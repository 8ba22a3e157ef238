package repair

import (
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// learner is a Local that notes whether it has learnt anything.
type learner struct {
	quietLocal
	says   message.Status
	learnt atomic.Bool
}

func (l *learner) Learn(call *message.Call) {
	l.learnt.Store(l.says == message.OK)
	call.Reply = message.Reply{Status: l.says}
	call.Completion.Done(call)
}

// A snapshot has what was acknowledged, or fails: this replica has promised not to accept what it missed, and whether it gets that in another way depends
// on a quorum, and on its store. (It was taken without, once either failed.)
func TestGatherHasAllOrFails(t *testing.T) {
	key := []byte("key")
	for name, c := range map[string]struct {
		chosen bool
		store  message.Status
		fails  bool
	}{
		"it learns it":    {true, message.OK, false},
		"no quorum":       {false, message.OK, true},
		"a busy store":    {true, message.Busy, true},
		"a store in need": {true, message.NotVoting, true},
	} {
		t.Run(name, func(t *testing.T) {
			local := &learner{says: c.store}
			own := &scripted{answer: func(q *message.Request) message.Reply {
				switch {
				case q.Kind == message.Sums:
					return message.Reply{Status: message.OK, Items: make([]byte, 8*message.Leaves)}
				case q.Kind == message.Accept:
					return message.Reply{Status: message.Nack}
				case local.learnt.Load():
					return message.Reply{Status: message.OK, Ballot: record.PeekBallot(encoded("key"))}
				}
				return message.Reply{Status: message.OK}
			}}
			peer := &scripted{answer: func(q *message.Request) message.Reply {
				if q.Kind == message.Sums {
					sums := make([]byte, 8*message.Leaves)
					sums[8*message.Leaf(ring.Hash(key))] = 1
					return message.Reply{Status: message.OK, Items: sums}
				}
				page, _ := message.AppendRow(message.BeginPage(nil), key, encoded("key"))
				return message.Reply{Status: message.OK, Items: page}
			}}
			r := newRepairer(Options{Self: "a", Partitions: 1, Timeout: time.Second, Logger: slog.New(slog.DiscardHandler), Local: local,
				Configuration: func(ring.Partition) ring.Configuration {
					return ring.Configuration{Epoch: 5, Members: []ring.NodeID{"a", "b", "c"}}
				},
				Peer:    func(id ring.NodeID) Replica { return map[ring.NodeID]Replica{"a": own, "b": peer, "c": peer}[id] },
				Chosen:  func([]byte) ([]byte, bool) { return encoded("key"), c.chosen },
				Rewrite: func([]byte) {},
			})
			if _, err := r.Gather(t.Context(), 0, ring.Quorum{N: 3, R: 2, W: 2}); (err != nil) != c.fails {
				t.Error(err)
			}
		})
	}
}
