package quorum

import (
	"fmt"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/confirmed"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/replication/session"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// ConfirmLeaves implements confirmer.
func (w localWire) ConfirmLeaves(p ring.Partition, c *confirmed.Contact, agreed func(int, uint64) bool) {
	w.to.replica.ConfirmLeaves(p, c, agreed)
}

// nearestSession opens a session on node 1, whose replica has caught up.
func nearestSession(t *testing.T, r *rig) *Session {
	c := r.nodes[1].Coordinator
	routes := c.Routes()
	for _, n := range r.nodes { // a comparison needs sums that are in memory
		for p := range ring.Partition(partitions) {
			replicas.Ask(t.Context(), n.replica, message.Request{Kind: message.Sums, Partition: p, Epoch: 1})
		}
	}
	c.chooseNearest(routes, &ring.View{})
	c.probe(t.Context(), routes, &ring.View{}, probeKeys(partitions))
	c.compareLeaves(t.Context())
	time.Sleep(time.Millisecond)
	return c.Open(session.Client{Nearest: func() bool { return true }}).(*Session)
}

func TestNearestGetsAskNobodyAndAllocateNothing(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector empties pools at random")
	}
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	bubble(t, func(t *testing.T) {
		r := steady(t)
		s, results := nearestSession(t, r), make([]record.Result, 1)
		s.Execute([]record.Op{{Kind: record.Set, Key: []byte("other")}}, results)
		peerReads := func() uint64 {
			return r.nodes[0].replica.Counters().Reads.Load() + r.nodes[2].replica.Counters().Reads.Load()
		}
		before, ops := peerReads(), []record.Op{get()}
		if n := testing.AllocsPerRun(200, func() { s.Execute(ops, results) }); n != 0 {
			t.Errorf("%v allocations", n)
		}
		if asked := peerReads() - before; results[0].Status != record.Found || asked != 0 {
			t.Errorf("got %v, with %d reads on other nodes", results[0].Status, asked)
		}
	})
}

func TestOwnWritesAreBounded(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := steady(t)
		// Every replica must get every write, but a wide promise can overtake the write that asks for it.
		r.nodes[0].opts.WideAfter = -1
		s, results := nearestSession(t, r), make([]record.Result, 1)
		for i := range 20 * ownKeys {
			s.Execute([]record.Op{{Kind: record.Set, Key: fmt.Append(nil, "key", i)}}, results)
			synctest.Wait() // for the replica that the quorum did not need
		}
		if kept := len(s.own.recent.writes) + len(s.own.older.writes); kept > 2*ownKeys || s.own.missed != nil {
			t.Errorf("%d writes are remembered, and these count as missed: %v", kept, s.own.missed)
		}
		if gets := r.nodes[1].Counters().Gets.Load(); gets != 0 {
			t.Errorf("the checks count as %d gets", gets)
		}
	})
}
