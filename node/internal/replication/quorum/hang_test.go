package quorum

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// What clients notice while one node hangs, or is gone, and the others do not agree yet.

// While a partition moves, a replica that is gone keeps no get waiting: the others are enough, though one goes by another configuration.
func TestGetAcrossEpochsWithOneSilent(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.do(0, set("v"))
		two := ring.Configuration{Epoch: 2, Members: r.conf.Members}
		r.adopt(0, two)
		r.route(0, two)
		outside := r.nodes[3]
		outside.opts.Adopt = func(_ ring.Partition, c ring.Configuration) { r.route(3, c) }
		outside.wires[2].answer(keep)
		r.want("get", r.do(3, get()), record.Found, "v")
	})
}

// As before, but a quorum has told its ballots, and who was asked for the value is gone.
func TestGetWhoseValueDoesNotCome(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const a, d, outside = 0, 3, 4
		r := newRig(t, 5, majority)
		k := []byte(nil)
		for i := 0; k == nil || ring.Hash(k)>>8%4 != d; i++ { // d is asked first, then a
			k = fmt.Appendf(nil, "key%d", i)
		}
		r.want("set", r.do(a, record.Op{Kind: record.Set, Key: k, Value: []byte("v")}), record.Stored, "")
		joint := ring.Configuration{Epoch: 2, Members: []ring.NodeID{"a", "b", "c"}, Next: []ring.NodeID{"b", "c", "d"}}
		for i := range r.nodes {
			r.adopt(i, joint)
			r.route(i, joint)
		}
		r.nodes[outside].wires[a].answer(message.Busy)
		r.nodes[outside].wires[d].answer(keep)
		r.want("get", r.do(outside, record.Op{Kind: record.Get, Key: k}), record.Found, "v")
	})
}

// A replica has missed a lot, and another one that has it is gone: a batch of gets brings all of it up to date together, and not one key after the other.
func TestStaleBatchIsMendedTogether(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 3, majority)
		r.each(0, []int{2}, func(w *wire) { w.answer(message.Unreachable) })
		const n = 8
		ops, res := make([]record.Op, n+1), make([]record.Result, n+1)
		for i := range ops {
			ops[i] = record.Op{Kind: record.Get, Key: fmt.Appendf(nil, "key%d", i%n)} // the last one is the first again
			r.want("set", r.do(0, record.Op{Kind: record.Set, Key: ops[i].Key, Value: ops[i].Key}), record.Stored, "")
		}
		r.nodes[2].wires[1].sick.Store(true)
		r.nodes[2].wires[1].answer(message.Unreachable)
		accepts, w := 0, r.nodes[2].wires[0]
		var mu sync.Mutex
		w.setHook(func(c *message.Call) message.Status {
			if c.Kind != message.Accept {
				return deliver
			}
			mu.Lock()
			defer mu.Unlock()
			if accepts++; accepts == n { // none is answered before all are there
				time.AfterFunc(time.Millisecond, w.release)
			}
			return keep
		})
		s := r.nodes[2].Session()
		defer s.Close()
		if took := s.Execute(ops, res); took != time.Millisecond {
			t.Errorf("took %v", took)
		}
		for i := range res {
			r.want("get", res[i], record.Found, string(ops[i].Key))
		}
	})
}

// A rival has been promised a higher ballot by one replica, and another one hangs: the next round, which needs only those that answer, comes soon.
func TestRivalWhileAReplicaHangs(t *testing.T) {
	for _, known := range []bool{true, false} { // by who writes: then it needs no Prepare
		bubble(t, func(t *testing.T) {
			r := newRig(t, 3, majority)
			if known {
				r.want("set", r.do(0, set("v")), record.Stored, "")
			}
			rival := r.nodes[1]
			rival.wires[0].sick.Store(true)
			r.each(1, []int{0, 2}, func(w *wire) { w.answer(message.Unreachable) })
			r.want("rival", r.do(1, set("w")), record.Unavailable, "")
			r.nodes[0].wires[2].answer(keep)
			began := time.Now()
			r.want("set", r.do(0, set("x")), record.Stored, "")
			if took := time.Since(began); took > timeout/8 {
				t.Errorf("took %v", took)
			}
		})
	}
}

// One coordinator refuses a mutation, another one hangs with the rest of the batch: what was refused does not wait for that, and then lack the time to go on.
func TestRefusedGoesOnWhileOthersWait(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 3, majority)
		r.nodes[2].wires[0].setHook(func(c *message.Call) message.Status {
			switch {
			case c.Kind != message.Mutate:
				return deliver
			case string(c.Key) == "refused":
				return message.Busy
			}
			return keep
		})
		ops := []record.Op{{Kind: record.Set, Key: []byte("kept"), Value: []byte("v")}, {Kind: record.Set, Key: []byte("refused"), Value: []byte("v")}}
		res := make([]record.Result, 2)
		s := r.nodes[2].Session()
		defer s.Close()
		s.Execute(ops, res)
		r.want("kept", res[0], record.Stored, "") // by a takeover
		r.want("refused", res[1], record.Stored, "")
	})
}

// Replicas differ, one has promised more to somebody, and the coordinator that is to decide hangs: another one is asked soon.
func TestGetWhileTheCoordinatorHangs(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 3, majority)
		r.nodes[1].wires[0].sick.Store(true)
		r.nodes[1].wires[2].answer(message.Unreachable)
		r.want("set", r.do(1, set("v")), record.Stored, "")
		last := r.nodes[2]
		r.each(2, []int{0, 1}, func(w *wire) { w.sick.Store(true); w.answer(message.Unreachable) })
		r.want("rival", r.do(2, set("w")), record.Unavailable, "")
		r.each(2, []int{0, 1}, func(w *wire) { w.sick.Store(false); w.heal() })
		last.wires[0].answer(keep)
		began := time.Now()
		r.want("get", r.do(2, get()), record.Found, "v")
		if took := time.Since(began); took > timeout/8 {
			t.Errorf("took %v", took)
		}
	})
}

// A replica refuses what others propose, since its clock was ahead when it promised, and will for an hour. So the other one is needed, however long it takes beside that.
func TestFarReplicaWhileAnotherRefuses(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 3, majority)
		ahead := record.Ballot{Epoch: 1, Stamp: record.NewStamp(record.Ticks(wall().Add(time.Hour)), 0)}
		r.nodes[1].replica.MarkPulled(ring.PartitionOf(ring.Hash(key), partitions), 1, ahead, func(error) {})
		r.nodes[0].wires[2].answer(far)
		r.want("set", r.do(0, set("v")), record.Stored, "")
	})
}
