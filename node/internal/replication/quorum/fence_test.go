package quorum

import (
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/wire/message"
	"kai/node/record"
)

// outbid has node 2 refuse node 0's ballots below a stamp, after the others have answered. It counts refused accepts.
func (r *rig) outbid(ahead time.Duration, slot uint16) *atomic.Int32 {
	floor, refused := record.NewStamp(record.Ticks(wall().Add(ahead)), slot), new(atomic.Int32)
	r.nodes[0].wires[2].setHook(func(call *message.Call) message.Status {
		b := call.Request.Ballot
		if call.Kind == message.Accept {
			b = record.PeekBallot(call.Request.Record)
		}
		if b.IsZero() || b.Stamp >= floor {
			return deliver
		}
		if call.Kind == message.Accept {
			refused.Add(1)
		}
		call.Reply = message.Reply{Status: message.Nack, Ballot: record.Ballot{Epoch: 1, Stamp: floor}}
		lateAnswer{call.Completion, time.Millisecond / 2}.Done(call)
		return taken
	})
	return refused
}

func TestOutbidPromisesEnd(t *testing.T) {
	for name, c := range map[string]struct {
		ahead             time.Duration
		slot              uint16
		absent            bool
		refused, renewals int
	}{
		"a restart":                  {time.Second, noSlot, true, 0, partitions},
		"a restart between beats":    {time.Second, noSlot, false, 1, partitions},
		"a rival at one replica":     {0, 2, false, 8 + maxWideNacks*partitions, partitions},
		"an absence without restart": {-time.Hour, noSlot, true, 0, 0},
		"a fence beyond any ballot":  {time.Hour, noSlot, true, 108, 0},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r := newRig(t, 3, majority)
				first := r.nodes[0]
				go first.KeepPromises(t.Context())
				time.Sleep(time.Minute)
				r.cold(0, "known", 8)
				refused := r.outbid(c.ahead, c.slot)
				first.wires[2].sick.Store(c.absent)
				first.roster.look()
				first.wires[2].sick.Store(false)
				if c.absent {
					time.Sleep(3 * earlyPause)
				}
				r.cold(0, "known", 8)
				r.cold(0, "new", 100)
				if n := int(refused.Load()); n > c.refused {
					t.Errorf("%d writes have missed the replica, want at most %d", n, c.refused)
				}
				time.Sleep(time.Minute)
				if n := int(first.Counters().Wides.Load()) - partitions; n != c.renewals {
					t.Errorf("%d promises were renewed, want %d", n, c.renewals)
				}
			})
		})
	}
}
