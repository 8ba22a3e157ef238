package quorum

import (
	"fmt"
	"testing"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/session"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// watchedRigs runs a story for each role that an origin can have. The coordinators watch their peers' health.
func watchedRigs(t *testing.T, story func(t *testing.T, r *rig, origin int)) {
	for name, c := range map[string]struct{ nodes, origin int }{
		"single node": {1, 0}, "coordinator": {4, 0}, "replica": {4, 1}, "no replica": {4, 3},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				q := majority
				if c.nodes == 1 {
					q = ring.Quorum{N: 1, R: 1, W: 1}
				}
				r := newRig(t, c.nodes, q)
				for _, nd := range r.nodes {
					nd.Beat()
					go func() {
						for sleep(t.Context(), timeout/8) {
							nd.Beat()
						}
					}()
				}
				story(t, r, c.origin)
			})
		})
	}
}

func (r *rig) everyWire(f func(*wire)) {
	for _, nd := range r.nodes {
		for _, w := range nd.wires {
			f(w)
		}
	}
}

var diskKinds = []message.Kind{message.Prepare, message.Accept, message.Read, message.ReadMany}

// stall holds the calls of those kinds for a while, except reads from memory.
func (r *rig) stall(d time.Duration, kinds ...message.Kind) {
	r.everyWire(func(w *wire) {
		w.setHook(func(call *message.Call) message.Status {
			for _, kind := range kinds {
				if call.Kind == kind && !call.InMemory {
					return keep
				}
			}
			return deliver
		})
		time.AfterFunc(d, w.release)
	})
}

// failsWithin requires that a set and a get each fail within d.
func (r *rig) failsWithin(origin int, d time.Duration) {
	r.t.Helper()
	for _, op := range []record.Op{set("v"), get()} {
		began := time.Now()
		if res := r.do(origin, op); !undecided(res) || time.Since(began) > d {
			r.t.Errorf("%v returns %v after %v, want a failure within %v", op.Kind, res.Status, time.Since(began), d)
		}
	}
}

func TestRequestsOutlastAStall(t *testing.T) {
	watchedRigs(t, func(t *testing.T, r *rig, origin int) {
		r.stall(3*timeout, diskKinds...)
		r.want("set", r.do(origin, set("1")), record.Stored, "")
		r.stall(3*timeout, message.Accept)
		if res := r.do(origin, incr()); res.Status != record.Counted || res.Number != 2 {
			t.Errorf("incr: %+v", res)
		}
		time.Sleep(2 * timeout)
		r.stall(3*timeout, diskKinds...)
		r.want("get", r.do(origin, get()), record.Found, "2")
	})
}

func TestWriteOutlastsAStalledClockBound(t *testing.T) {
	watchedRigs(t, func(t *testing.T, r *rig, origin int) {
		for _, nd := range r.nodes {
			nd.stamps.fail.Store(true)
			time.AfterFunc(3*timeout, func() { nd.stamps.fail.Store(false) })
		}
		r.want("set", r.do(origin, set("v")), record.Stored, "")
	})
}

func TestOrderedBatchOutlastsAStall(t *testing.T) {
	watchedRigs(t, func(t *testing.T, r *rig, origin int) {
		ops, results := make([]record.Op, 8), make([]record.Result, 8)
		for i := range ops {
			ops[i] = record.Op{Kind: record.Add, Key: fmt.Append(nil, "key", i), Value: []byte("v")}
		}
		// The replicas take the proposals at once, and their syncs end late.
		ends := time.Now().Add(3 * timeout)
		r.delayAccepts(func() time.Duration { return time.Until(ends) })
		s := r.nodes[origin].Open(session.Client{InOrder: func() bool { return true }})
		defer s.Close()
		s.Execute(ops, results)
		for _, res := range results {
			r.want("add", res, record.Stored, "")
		}
		if n := r.nodes[origin].Counters().Rounds.Load(); n < uint64(len(ops)) {
			t.Errorf("%d rounds have confirmed the late acknowledgements of %d keys", n, len(ops))
		}
	})
}

// lateAnswer passes a reply on after a delay.
type lateAnswer struct {
	to    message.Completion
	delay time.Duration
}

func (a lateAnswer) Done(call *message.Call) {
	kept := &message.Call{Reply: call.Reply, Index: call.Index}
	kept.Reply.Came = 0
	time.AfterFunc(a.delay, func() { a.to.Done(kept) })
}

func (r *rig) delayAccepts(delay func() time.Duration) {
	r.everyWire(func(w *wire) {
		w.setHook(func(call *message.Call) message.Status {
			if call.Kind != message.Accept {
				return deliver
			}
			kept := call.Keep()
			kept.Completion = lateAnswer{call.Completion, delay()}
			w.pass(kept)
			return taken
		})
	})
}

func TestSlowRoundsAreNotDiscardedForLong(t *testing.T) {
	watchedRigs(t, func(t *testing.T, r *rig, origin int) {
		r.delayAccepts(func() time.Duration { return timeout / 2 })
		for range 5 {
			r.want("set", r.do(origin, set("v")), record.Stored, "")
		}
		before := r.nodes[0].Counters().Retries.Load()
		r.want("set", r.do(0, set("v")), record.Stored, "")
		if n := r.nodes[0].Counters().Retries.Load() - before; origin == 0 && n > 0 {
			t.Errorf("%d rounds of the usual length were discarded", n)
		}
	})
}

func TestOvertimeIsBounded(t *testing.T) {
	watchedRigs(t, func(_ *testing.T, r *rig, origin int) {
		r.stall(12*timeout, diskKinds...)
		r.failsWithin(origin, 5*timeout+timeout/4)
	})
}

func TestNoOvertimeWithoutEvidence(t *testing.T) {
	for name, fault := range map[string]func(*rig){
		"the replicas fall silent": func(r *rig) {
			r.stall(8*timeout, append(diskKinds, message.Mutate)...)
			time.AfterFunc(timeout/3, func() { r.everyWire(func(w *wire) { w.sick.Store(true) }) })
		},
		"the replicas refuse": func(r *rig) {
			r.everyWire(func(w *wire) { w.answer(message.Busy, diskKinds...) })
		},
		"the disks have hung for long": func(r *rig) {
			for _, nd := range r.nodes {
				for _, n := range nd.opts.Pace.Nodes() {
					n.SetHung(true, clock.Now())
				}
			}
			time.Sleep(3 * timeout)
			r.stall(8*timeout, diskKinds...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			watchedRigs(t, func(_ *testing.T, r *rig, origin int) {
				fault(r)
				r.failsWithin(origin, timeout+timeout/3)
			})
		})
	}
}
