package quorum

import (
	"slices"
	"testing"
	"time"

	"kai/node/internal/base/caller"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// withStatus returns the nodes that have a step with that status, sorted.
func withStatus(f *flight.Flight, status message.Status) (nodes []ring.NodeID) {
	for _, st := range f.Steps {
		if st.Status == status && st.At != 0 {
			nodes = append(nodes, st.Node)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(nodes)))
}

// A request's own timer may fire before the link reports a timeout. The links here report none.
func TestReplicasThatOutlastARequestHaveTimedOut(t *testing.T) {
	for _, op := range []record.Op{get(), set("w"), {Kind: record.Set, Key: []byte("new")}} {
		bubble(t, func(t *testing.T) {
			r := newRig(t, 3, majority)
			r.do(0, set("v"))
			r.each(0, []int{1, 2}, func(w *wire) { w.answer(taken) })
			r.do(0, op)
			f := r.kept(0, flight.Failed)
			first := f.Steps[:3]
			if got := withStatus(f, message.TimedOut); !slices.Equal(got, ids[1:3]) ||
				slices.ContainsFunc(first, func(st flight.Step) bool { return st.At == 0 || st.At > f.Took }) {
				t.Errorf("%v: %v timed out in %+v", op.Kind, got, f.Steps)
			}
		})
	}
}

func TestAReplicaThatTheQuorumDidNotNeedHasNotTimedOut(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 3, majority)
		flights := r.recordAll(flight.Options{Sampler: &flight.Sampler{Ratio: 1}})[0]
		r.nodes[0].wires[2].answer(taken)
		r.want("set", r.do(0, set("v")), record.Stored, "")
		if st := step(<-flights, "c", message.Accept); st.Node != "c" || st.At != 0 || st.Status != 0 {
			t.Errorf("%+v", st)
		}
	})
}

func TestARequestThatFailsAtOnceNamesTheMembersThatAreDown(t *testing.T) {
	for _, origin := range []int{0, 3} {
		for _, op := range []record.Op{get(), incr()} {
			bubble(t, func(t *testing.T) {
				r := newRig(t, 4, majority)
				for _, from := range []int{0, 3} {
					r.each(from, []int{1, 2}, func(w *wire) { w.answer(keep); w.sick.Store(true) })
					r.nodes[from].Beat()
					r.nodes[from].Beat()
				}
				r.want("request", r.do(origin, op), record.Unavailable, "")
				f := r.kept(origin, flight.Failed)
				if got := withStatus(f, message.Unreachable); !slices.Equal(got, ids[1:3]) {
					t.Errorf("%v at node %d: %v are unreachable in %+v", op.Kind, origin, got, f.Steps)
				}
			})
		}
	}
}

func TestACoordinatorThatAnswersAfterATakeoverHasItsAnswer(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.each(3, []int{0, 1, 2}, func(w *wire) { w.answer(keep) })
		time.AfterFunc(timeout/2, r.nodes[3].wires[0].release)
		r.want("set", r.do(3, set("1")), record.Stored, "")
		f := r.kept(3, flight.Slow)
		if st := step(f, "a", message.Mutate); len(f.Steps) != 3 || st.Status != message.OK || st.At != timeout/2 {
			t.Errorf("%+v", f.Steps)
		}
	})
}

// The replicas of a sampled request export their spans even if it is refused for memory and executed again.
func TestOnlyASampledRequestIsRecordedWhenItLacksMemory(t *testing.T) {
	fl := flight.New(flight.Options{Slow: time.Second, Ratio: 1})
	op, res := get(), noMemory(1<<20)
	sampled := fl.Begin(0, &op, &caller.Caller{})
	if f := newFlight(fl, &sampled, &op, &res, false, 0, time.Minute); f == nil || f.Class != flight.Sampled {
		t.Errorf("the sampled request has the flight %+v", f)
	}
	if f := newFlight(fl, &flight.Context{}, &op, &res, false, flight.Hinted, time.Minute); f != nil {
		t.Errorf("the unsampled request has the flight %+v", f)
	}
}
