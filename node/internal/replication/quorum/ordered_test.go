package quorum

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// inOrder runs ops at node i as a connection does, repeating those that were deferred.
func (r *rig) inOrder(i int, ops []record.Op) []record.Result {
	s := r.nodes[i].Open(session.Client{InOrder: func() bool { return true }})
	defer s.Close()
	results := make([]record.Result, len(ops))
	for done := 0; done >= 0; {
		clear(results[done:])
		s.Execute(ops[done:], results[done:])
		done = slices.IndexFunc(results, func(res record.Result) bool { return res.Cause == record.Deferred })
	}
	return results
}

func sets(n int) (ops []record.Op) {
	for i := range n {
		ops = append(ops, record.Op{Kind: record.Set, Key: fmt.Append(nil, "key", i), Value: []byte("v")})
	}
	return ops
}

func (r *rig) wantAll(results []record.Result, status record.Status) {
	r.t.Helper()
	for i, res := range results {
		r.want(fmt.Sprint("operation ", i), res, status, "")
	}
}

func TestAnOrderedBatchTakesTwoRoundTrips(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.each(3, []int{0, 1, 2}, func(w *wire) { w.answer(near) })
		ops := append(sets(100), op(record.Add, "1"), incr(), op(record.Add, "no"), incr(),
			record.Op{Kind: record.Delete, Key: []byte("missing")})
		began := time.Now()
		results := r.inOrder(3, ops)
		if took := time.Since(began); took != 2*300*time.Microsecond {
			t.Errorf("took %v at 0.3 ms a round trip", took)
		}
		r.wantAll(results[:101], record.Stored)
		want := []record.Result{
			{Status: record.Counted, Number: 2}, {Status: record.NotStored}, {Status: record.Counted, Number: 3},
			{Status: record.NotFound},
		}
		for i, res := range results[101:] {
			if res.Status != want[i].Status || res.Number != want[i].Number {
				t.Errorf("got %+v, want %+v", res, want[i])
			}
		}
	})
}

func TestBatchesAdaptToSlowLinks(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		roundTrip := r.nodes[3].opts.Timeout / 10
		r.each(3, []int{0, 1, 2}, func(w *wire) {
			w.setHook(func(call *message.Call) message.Status {
				kept := call.Keep()
				time.AfterFunc(roundTrip, func() { w.pass(kept) })
				return taken
			})
		})
		began := time.Now()
		r.wantAll(r.inOrder(3, sets(100)), record.Stored)
		if trips := time.Since(began) / roundTrip; trips > 10 {
			t.Errorf("100 sets took %d round trips", trips)
		}
	})
}

func TestABatchSurvivesTheLossOfAReplicaBetweenItsRounds(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.nodes[3].wires[0].answer(keep, message.Accept)
		r.nodes[3].wires[2].answer(near) // it confirms the holds last
		r.wantAll(r.inOrder(3, sets(20)), record.Stored)
	})
}

// A stalled origin delays the readers of its keys for a bounded time. Its writes are not dropped.
func TestHoldsOfAStalledOriginEnd(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.each(3, []int{0, 1, 2}, func(w *wire) { w.answer(keep, message.Accept) })
		ops, read := sets(4), record.Op{Kind: record.Get, Key: []byte("key1")}
		var results []record.Result
		var writer sync.WaitGroup
		writer.Go(func() { results = r.inOrder(3, ops) })
		time.Sleep(time.Millisecond)
		began := time.Now()
		r.want("get", r.do(0, read), record.NotFound, "")
		if took := time.Since(began); took < timeout/holdShare-time.Millisecond || took > timeout/4 {
			t.Errorf("the reader waited for %v", took)
		}
		r.each(3, []int{0, 1, 2}, (*wire).release)
		writer.Wait()
		for i, want := range []record.Status{record.Stored, record.Unknown, record.Stored, record.Stored} {
			r.want(fmt.Sprint("set ", i), results[i], want, "")
		}
		r.want("get", r.do(0, read), record.Found, "v")
	})
}

func TestRivalBatchesAndSingleWritesAllSucceed(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.do(0, set("0"))
		var clients sync.WaitGroup
		for i := range r.nodes {
			r.each(i, slices.Delete([]int{0, 1, 2, 3}, i, i+1), func(w *wire) { w.answer(near) })
			clients.Go(func() {
				for range 10 {
					r.wantAll(r.inOrder(i, slices.Repeat([]record.Op{incr()}, 1+10*i)), record.Counted)
				}
			})
		}
		clients.Wait()
		r.want("get", r.do(0, get()), record.Found, "640")
	})
}

func TestABatchThatAllReplicasRefuseIsNotApplied(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		for i := range r.nodes {
			r.each(i, []int{0, 1, 2}, func(w *wire) { w.answer(noRoom, message.Accept) })
		}
		r.wantAll(r.inOrder(3, sets(5)), record.Unavailable)
	})
}

func TestANodeWithoutASlotProposesNothing(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.nodes[3].SetSlot(noSlot)
		r.wantAll(r.inOrder(3, sets(10)), record.Stored)
		if n := r.heard(3, message.Prepare) + r.heard(3, message.Accept); n != 0 {
			t.Errorf("it sent %d proposals", n)
		}
	})
}

func TestAKeyThatOnlyAQuorumCouldHoldEndsTheBatch(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.nodes[3].wires[1].setHook(func(call *message.Call) message.Status {
			if call.Hold && string(call.Key) == "key5" {
				return message.Busy
			}
			return deliver
		})
		r.nodes[3].wires[2].setHook(func(call *message.Call) message.Status {
			if call.Kind == message.Accept && string(call.Key) == "key5" {
				return keep
			}
			return deliver
		})
		r.wantAll(r.inOrder(3, sets(10)), record.Stored)
	})
}

func TestAWriteThatLostItsPlaceIsNotDropped(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		full := time.Now().Add(timeout / 4)
		r.each(3, []int{0, 1, 2}, func(w *wire) {
			w.setHook(func(call *message.Call) message.Status {
				if call.Kind == message.Accept && string(call.Key) == "key1" && time.Now().Before(full) {
					return noRoom
				}
				return deliver
			})
		})
		r.want("set", r.inOrder(3, sets(4))[1], record.Unknown, "")
		r.want("get", r.do(0, record.Op{Kind: record.Get, Key: []byte("key1")}), record.Found, "v")
	})
}

// With only a quorum of holders, the loss of one would leave the order in doubt.
func TestABatchWaitsForAMemberThatIsBrieflyLate(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.nodes[3].wires[2].answer(far, message.Prepare)
		r.nodes[3].wires[0].answer(message.TimedOut, message.Accept)
		r.wantAll(r.inOrder(3, sets(20)), record.Stored)
	})
}

func TestBatchesWaitForAPausedMemberOnlyOnce(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.nodes[3].wires[2].answer(keep)
		for _, want := range []time.Duration{timeout / holdShare / 4, 0} {
			began := time.Now()
			r.wantAll(r.inOrder(3, sets(20)), record.Stored)
			if took := time.Since(began); took != want {
				t.Errorf("took %v, want %v", took, want)
			}
		}
	})
}
