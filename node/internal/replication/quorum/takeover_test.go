package quorum

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/wire/message"
	"kai/node/record"
)

func TestTakeoverReturnsTheTrueResult(t *testing.T) {
	large := strings.Repeat("x", 100<<10)
	for _, c := range []struct {
		name, before string
		op           record.Op
		later        int // writes between the coordinator's round and the takeover
	}{
		{"incr", "41", incr(), 100},
		{"append", "a", record.Op{Kind: record.AppendTo, Value: []byte("b"), Mode: record.Describe}, 100},
		{"cas", "a", record.Op{Kind: record.CompareAndSwap, Value: []byte("b"), CAS: 7}, 0},
		{"add", "", op(record.Add, "a"), 0},
		{"delete", "a", record.Op{Kind: record.Delete}, 0},
		{"gat", "a", record.Op{Kind: record.GetAndTouch, Expiry: 1 << 31}, 100},
		{"gat of a large value", large, record.Op{Kind: record.GetAndTouch, Expiry: 1 << 31}, 0},
		{"ma that creates", "", record.Op{Kind: record.Incr, Mode: record.Vivify | record.Describe, Initial: 5}, 100},
		{"mg that wins", "", record.Op{Kind: record.GetAndTouch, Mode: record.Vivify | record.Claim}, 100},
	} {
		// run returns the result, and the value right after the first coordinator has applied the operation.
		run := func(t *testing.T, fault bool) (res record.Result, value string) {
			r := newRig(t, 4, majority)
			if c.op.Key = key; c.before != "" {
				r.do(0, record.Op{Kind: record.Set, Key: key, Value: []byte(c.before), Token: 7})
			}
			if !fault {
				return r.do(3, c.op), string(r.state(1).Value)
			}
			r.nodes[3].wires[0].answer(mute)
			r.nodes[3].wires[1].setHook(func(*message.Call) message.Status {
				time.Sleep(time.Millisecond)
				value = string(r.state(1).Value)
				for i := range c.later {
					r.do(0, set(fmt.Sprint("later ", i)))
				}
				return deliver
			})
			res = r.do(3, c.op)
			if got := string(r.state(1).Value); c.later == 0 && got != value || c.later > 0 && got != "later 99" {
				t.Errorf("the takeover changed the value to %.20q", got)
			}
			if n := r.nodes[3].counters.Takeovers.Load(); n != 1 {
				t.Errorf("%d takeovers", n)
			}
			return res, value
		}
		t.Run(c.name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				want, wantValue := run(t, false)
				got, value := run(t, true)
				if (got.CAS == 0) == (want.CAS == 0) && want.CAS != 7 { // tokens are times
					got.CAS = want.CAS
				}
				if !reflect.DeepEqual(got, want) || value != wantValue {
					t.Errorf("got %.80v and the value %.20q, want %.80v and %.20q", got, value, want, wantValue)
				}
			})
		})
	}
}

func TestAWakingCoordinatorAppliesNothing(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.do(0, set("1"))
		r.nodes[3].wires[0].answer(keep)
		began := time.Now()
		if res := r.do(3, incr()); res.Number != 2 || time.Since(began) > 5*time.Millisecond {
			t.Errorf("%+v after %v", res, time.Since(began))
		}
		r.want("add", r.do(3, op(record.Add, "added")), record.NotStored, "")
		r.want("get", r.do(3, get()), record.Found, "2")
		r.do(1, record.Op{Kind: record.Delete, Key: key})
		if n := r.nodes[3].wires[0].count(message.Mutate); n != 2 {
			t.Fatalf("the slow coordinator has %d mutations", n)
		}
		r.nodes[3].wires[0].release()
		time.Sleep(timeout)
		r.want("get", r.do(3, get()), record.NotFound, "")
	})
}

func TestATakeoverOfAMissDoesNotBlockARestore(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.nodes[3].wires[0].answer(keep)
		r.want("incr", r.do(3, incr()), record.NotFound, "")
		restore := record.Op{Kind: record.Restore, Key: key, Value: []byte("v"), Delta: 1}
		r.want("restore", r.do(1, restore), record.Stored, "")
	})
}

func TestAnOriginWithAWrongClockStillWrites(t *testing.T) {
	for _, skew := range []time.Duration{-time.Hour, time.Hour} {
		bubble(t, func(t *testing.T) {
			r := newRig(t, 4, majority)
			r.nodes[3].opts.Wall = func() time.Time { return wall().Add(skew) }
			r.do(0, set("0"))
			for i := range uint64(3) {
				if res := r.do(3, incr()); res.Number != i+1 {
					t.Errorf("skew %v: %+v", skew, res)
				}
			}
		})
	}
}

func TestALaggingReplicaIsAvoidedAndComesBack(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		slow := r.nodes[1].wires[0]
		// requests returns how many of 100 gets and sets go to node 0 for anything but replication.
		requests := func() int {
			before := slow.count(message.Mutate) + slow.count(message.ReadMany)
			for i := range 50 {
				k := fmt.Append(nil, "key", i)
				r.want("set", r.do(1, record.Op{Kind: record.Set, Key: k}), record.Stored, "")
				r.want("get", r.do(1, record.Op{Kind: record.Get, Key: k}), record.Found, "")
				time.Sleep(time.Millisecond)
			}
			return slow.count(message.Mutate) + slow.count(message.ReadMany) - before
		}
		healthy := requests()
		slow.answer(far)
		if first, then := requests(), requests(); first > 6 || then > 0 {
			t.Errorf("it got %d requests when it became slow, and then %d", first, then)
		}
		slow.setHook(nil)
		returning := requests()
		time.Sleep(timeout)
		if back := requests(); returning == 0 || returning >= healthy || back != healthy {
			t.Errorf("it got %d requests when it had recovered, and then %d; %d before", returning, back, healthy)
		}
	})
}

func TestHedgingHasABudget(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.each(3, []int{0, 1, 2}, func(w *wire) { w.answer(keep) }) // an overload: nobody outruns anybody
		const clients = 4000
		var all sync.WaitGroup
		for i := range clients {
			all.Go(func() { r.do(3, record.Op{Kind: record.OpKind(i % 2), Key: fmt.Append(nil, "key", i)}) })
		}
		time.Sleep(timeout / 2)
		counters := r.nodes[3].Counters()
		if n := counters.Hedges.Load() + counters.Takeovers.Load(); n > 2048+clients/10+20 || n < 2048 {
			t.Errorf("%d hedges and takeovers for %d requests", n, clients)
		}
		all.Wait()
	})
}

func TestTheValueComesFromTheOwnZone(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.nodes[3].opts.Pace.Node("a").Remote.Store(true)
		r.nodes[3].opts.Pace.Node("c").Remote.Store(true)
		for i := range 30 {
			r.do(3, record.Op{Kind: record.Get, Key: fmt.Append(nil, "key", i)})
		}
		for i, want := range []int{0, 30, 0} {
			values := 0
			for _, q := range r.nodes[3].wires[i].log {
				if item, _, _ := message.NextItem(q.Items); !item.Digest {
					values++
				}
			}
			if values != want {
				t.Errorf("node %d was asked for %d values, want %d", i, values, want)
			}
		}
	})
}

func TestRequestsFailAtOnceWithoutAQuorum(t *testing.T) {
	for _, origin := range []int{0, 3} {
		bubble(t, func(t *testing.T) {
			r := newRig(t, 4, majority)
			r.do(0, set("1"))
			for _, from := range []int{0, 3} {
				r.each(from, []int{1, 2}, func(w *wire) { w.answer(keep); w.sick.Store(true) })
				r.nodes[from].Beat()
				r.nodes[from].Beat()
			}
			began := time.Now()
			for _, op := range []record.Op{get(), incr()} {
				if res := r.do(origin, op); res.Status != record.Unavailable || res.Detail != failedDown.String() {
					t.Errorf("%v at node %d: %+v", op.Kind, origin, res)
				}
			}
			if took := time.Since(began); took > 0 || !bytes.Equal(r.state(0).Value, []byte("1")) {
				t.Errorf("took %v, and left %q", took, r.state(0).Value)
			}
			for _, from := range []int{0, 3} { // no beat is needed
				r.each(from, []int{1}, func(w *wire) { w.heal(); w.sick.Store(false) })
			}
			r.want("incr", r.do(origin, incr()), record.Counted, "")
		})
	}
}

// A flush reaches two replicas between a coordinator's prepare and its accept. The takeover reports that proposal as
// applied, so the coordinator must not apply the mutation again when it wakes.
func TestAFlushedProposalIsNotRepeatedAfterATakeover(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		stalled := false
		r.each(0, []int{1, 2}, func(w *wire) {
			w.setHook(func(call *message.Call) message.Status {
				if stalled && call.Kind == message.Prepare {
					return keep
				}
				if stalled = stalled || call.Kind == message.Accept; call.Kind == message.Accept {
					w.to.replica.Send(&message.Call{Request: message.Request{Kind: message.Eras, Epoch: 1, Era: 1},
						Completion: ignore{}})
					time.Sleep(time.Microsecond) // until the era is stored
				}
				return deliver
			})
		})
		r.nodes[0].wires[0].setHook(func(call *message.Call) message.Status {
			if stalled && call.Kind == message.Prepare {
				return keep
			}
			return deliver
		})
		r.nodes[1].wires[2].answer(message.Unreachable) // so that the takeover meets the proposal
		r.want("first set", r.do(3, set("first")), record.Stored, "")
		r.want("second set", r.do(1, set("second")), record.Stored, "")
		r.each(0, []int{0, 1, 2}, (*wire).release)
		time.Sleep(timeout)
		r.want("get", r.do(1, get()), record.Found, "second")
	})
}

func TestAMutationWhoseTicketAllRefuseIsSentWithout(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.nodes[3].opts.Wall = func() time.Time { return wall().Add(time.Hour) }
		r.each(3, []int{0, 1, 2}, func(w *wire) { w.answer(keep) })
		time.AfterFunc(timeout/2, func() { r.each(3, []int{0, 1, 2}, (*wire).release) })
		r.nodes[3].wires[2].setHook(nil)
		r.want("set", r.do(3, set("v")), record.Stored, "")
	})
}

// A node that has been paused reconnects, and that says nothing about its peers until it has had time for it.
func TestAPauseIsNoEvidenceOfAMissingQuorum(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		woken := r.nodes[0]
		woken.Beat()
		time.Sleep(2 * hung)
		r.each(0, []int{1, 2}, func(w *wire) { w.answer(message.Unreachable); w.sick.Store(true) })
		woken.Beat()
		woken.Beat()
		if res := r.do(0, get()); res.Detail == failedDown.String() {
			t.Errorf("directly after the pause: %+v", res)
		}
		for range 5 {
			time.Sleep(hung / 4)
			woken.Beat()
		}
		if res := r.do(0, get()); res.Detail != failedDown.String() {
			t.Errorf("once the peers have had time to answer: %+v", res)
		}
	})
}

// The coordinators that a get has tried for its round are tried again once only those that are down remain.
func TestAGetRetriesItsRoundBesideANodeThatIsDown(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.nodes[0].wires[2].answer(message.Unreachable)
		r.do(0, set("v"))
		r.nodes[3].wires[0].answer(message.Unreachable)
		r.nodes[3].wires[0].sick.Store(true)
		r.nodes[3].Beat()
		r.nodes[3].Beat()
		r.nodes[3].wires[2].answer(message.Nack, message.Accept, message.Mutate) // no write-back
		r.nodes[3].wires[1].answer(message.Busy, message.Mutate)
		time.AfterFunc(timeout/4, r.nodes[3].wires[1].heal)
		r.want("get", r.do(3, get()), record.Found, "v")
	})
}

func TestAProposedWriteOutlastsAShortLossOfItsQuorum(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.do(0, set("1"))
		r.each(0, []int{1, 2}, func(w *wire) { w.answer(message.Unreachable); w.sick.Store(true) })
		time.AfterFunc(timeout/8, func() { r.nodes[0].Beat(); r.nodes[0].Beat() })
		time.AfterFunc(timeout/2, func() { r.each(0, []int{1, 2}, func(w *wire) { w.heal(); w.sick.Store(false) }) })
		if res := r.do(0, incr()); res.Number != 2 {
			t.Errorf("incr: %+v", res)
		}
	})
}
