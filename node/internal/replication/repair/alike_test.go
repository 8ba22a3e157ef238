package repair

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
)

// member answers Sums: it holds nothing, but has one record in the partitions of more. It counts writes to the network.
type member struct {
	more    map[ring.Partition]bool
	unknown bool // sums take a look at the disk
	flushes int
	closer  int // requests that were no first look
}

func (m *member) Send(call *message.Call) {
	reply := message.Reply{Status: message.OK}
	sums := make([]uint64, message.Leaves)
	if m.more[call.Partition] {
		sums[7] = 1
	}
	switch items := call.Request.Items; {
	case call.Kind != message.Sums:
		m.closer++
		reply.Items = message.BeginPage(nil)
	case call.Digest && m.unknown:
		reply.Status = message.Busy
	default:
		if !call.Digest {
			m.closer++
		}
		if own := replicas.Root(sums); len(items) != 8 || string(items) != string(own) {
			for _, s := range sums {
				reply.Items = append(reply.Items, byte(s), 0, 0, 0, 0, 0, 0, 0)
			}
		}
	}
	call.Reply = reply
	call.Completion.Done(call)
}
func (m *member) Flush()        { m.flushes++ }
func (m *member) Healthy() bool { return true }

// Partitions that are alike cost a few messages together, not some each; the others, and those of a member that does not
// know yet, are looked at by themselves.
func TestPassAsksTogether(t *testing.T) {
	const partitions = 1024
	for name, c := range map[string]struct {
		b, c             member
		diverged, closer int
	}{
		"alike":      {},
		"one is not": {b: member{more: map[ring.Partition]bool{100: true}}, diverged: 1, closer: 3}, // sums, history, page
		"unknown":    {c: member{unknown: true}, closer: partitions},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				own := member{}
				all := map[ring.NodeID]*member{"a": &own, "b": &c.b, "c": &c.c}
				r := newRepairer(Options{Self: "a", Partitions: partitions, Timeout: time.Second, Rest: 9, Logger: slog.New(slog.DiscardHandler),
					Configuration: func(ring.Partition) ring.Configuration {
						return ring.Configuration{Epoch: 1, Members: []ring.NodeID{"a", "b", "c"}}
					},
					Peer: func(id ring.NodeID) Replica { return all[id] }})
				if n := r.Pass(t.Context()); n != int64(c.diverged) {
					t.Errorf("%d leaves differ, want %d", n, c.diverged)
				}
				if n := r.Counters().Compared.Load(); n != 2*partitions {
					t.Errorf("%d comparisons, want %d", n, 2*partitions)
				}
				if n := c.b.closer + c.c.closer; n != c.closer {
					t.Errorf("%d requests of a closer look, want %d", n, c.closer)
				}
				if n, most := c.b.flushes+c.c.flushes, 2*partitions/together+c.closer; n > most {
					t.Errorf("%d writes to peers, want at most %d", n, most)
				}
			})
		})
	}
}
