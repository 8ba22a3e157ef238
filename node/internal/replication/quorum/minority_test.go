package quorum

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// What only one old member had accepted comes to a new member by the transfer; together they look like a write quorum of the new configuration. A round that was
// promised by others not to meet it must not surface later: it knows nothing of that state.
func TestTransferredMinorityIsNotChosen(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const a, b, c, d = 0, 1, 2, 3
		r := newRig(t, 4, ring.Quorum{N: 3, R: 2, W: 2})
		all := []int{a, b, c, d}
		r.want("first", r.do(a, set("1")), record.Stored, "")

		// 1. a appends x. Its accept reaches a alone; for now nobody answers a any more.
		r.each(a, []int{b, c, d}, func(w *wire) { w.answer(message.TimedOut) })
		var acknowledged record.Result
		var clients sync.WaitGroup
		clients.Go(func() { acknowledged = r.do(a, op(record.AppendTo, "x")) })
		synctest.Sleep(10 * time.Millisecond)
		if s := string(r.state(a).Value); s != "1x" {
			t.Fatalf("a holds %q", s)
		}

		// 2. The partition begins to move from a, b, c to a, b, d.
		joint := ring.Configuration{Epoch: 2, Members: []ring.NodeID{"a", "b", "c"}, Next: []ring.NodeID{"a", "b", "d"}}
		for _, i := range all {
			r.adopt(i, joint)
			r.route(i, joint)
		}

		// 3. c appends y: b, c and d promise, a does not hear of it. c dies when it has sent its accept to b, where it takes its time.
		var late *message.Call
		r.nodes[c].wires[a].sick.Store(true)
		r.nodes[c].wires[b].sick.Store(true) // c coordinates
		r.nodes[c].wires[a].answer(message.TimedOut)
		dead := func(w *wire, first func(*message.Call)) {
			gone := false
			w.setHook(func(call *message.Call) message.Status {
				if call.Kind == message.Accept && !gone {
					gone = true
					first(call)
				}
				if gone {
					return message.TimedOut
				}
				return deliver
			})
		}
		dead(r.nodes[c].wires[b], func(call *message.Call) { late = call.Keep() })
		dead(r.nodes[c].wires[d], func(*message.Call) {})
		dead(r.nodes[c].wires[c], func(*message.Call) {})
		clients.Go(func() { r.want("y", r.do(c, op(record.AppendTo, "y")), record.Unknown, "") })
		synctest.Sleep(10 * time.Millisecond)
		if late == nil {
			t.Fatal("c has proposed nothing")
		}

		// 4. d takes over what a and b, a read quorum of the old members, hold; the move ends.
		for _, from := range []int{a, b} {
			enc, _, _ := r.nodes[from].disk.Get(nil, 0, 0, key)
			hash := ring.Hash(key)
			r.nodes[d].replica.Learn(&message.Call{Completion: ignore{}, Request: message.Request{
				Kind: message.Accept, Partition: ring.PartitionOf(hash, partitions), Epoch: 2, Hash: hash, Key: key, Record: enc}})
		}
		if s := string(r.state(d).Value); s != "1x" {
			t.Fatalf("d holds %q", s)
		}
		if !r.nodes[d].Renew(key) { // as placement does for what a and b do not hold alike
			t.Fatal("not decided anew")
		}
		stable := ring.Configuration{Epoch: 3, Members: []ring.NodeID{"a", "b", "d"}}
		for _, i := range []int{a, d} { // b has not heard of it yet
			r.adopt(i, stable)
			r.route(i, stable)
		}

		// 5. a reaches d again: its request finds itself at both, and is acknowledged; a read agrees.
		r.nodes[a].wires[d].heal()
		r.nodes[a].wires[b].sick.Store(true)
		clients.Wait()
		r.want("x", acknowledged, record.Stored, "")
		r.want("read at a, d", r.do(a, get()), record.Found, "1x")

		// 6. The accept of c comes to b, which still goes by the joint configuration; then b hears of the end of the move.
		late.Completion = ignore{}
		r.nodes[b].replica.Send(late)
		r.adopt(b, stable)
		r.route(b, stable)
		t.Logf("a %q, b %q, d %q", r.state(a).Value, r.state(b).Value, r.state(d).Value)

		// 7. What was acknowledged, and read, must still be there.
		r.nodes[a].wires[b].heal()
		r.nodes[a].wires[b].sick.Store(false)
		r.nodes[a].wires[d].answer(message.TimedOut)
		r.nodes[a].wires[d].sick.Store(true)
		res := r.do(a, get())
		if s := string(res.Value); res.Status != record.Found || s != "1x" && s != "1xy" {
			t.Errorf("read at a, b: %d %q, want 1x or 1xy: an acknowledged write is lost", res.Status, s)
		}
	})
}
