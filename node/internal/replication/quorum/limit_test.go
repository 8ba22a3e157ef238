package quorum

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/internal/test/mutant"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

var largeValue = strings.Repeat("x", 100<<10)

// granted runs ops at node i as admission control does.
func (r *rig) granted(i, bytes int, ops ...record.Op) []record.Result {
	s := r.nodes[i].Open(session.Client{Granted: func() int { return bytes }})
	defer s.Close()
	results := make([]record.Result, len(ops))
	s.Execute(ops, results)
	session.KeepValues(results)
	return results
}

func TestAMutationOfALargeValueNeedsAGrant(t *testing.T) {
	for kind, want := range map[record.OpKind]record.Status{
		record.Set: record.Stored, record.Add: record.NotStored, record.Replace: record.Stored,
		record.AppendTo: record.Stored, record.Prepend: record.Stored, record.CompareAndSwap: record.Exists,
		record.Incr: record.NotNumeric, record.Delete: record.Deleted, record.Touch: record.Touched,
		record.GetAndTouch: record.Found,
	} {
		for _, origin := range []int{0, 3} { // the coordinator, and a node that forwards
			for _, sticky := range []bool{true, false} {
				bubble(t, func(t *testing.T) {
					r, name := newRig(t, 4, majority), fmt.Sprint(kind, " at node ", origin, ", sticky ", sticky)
					r.do(0, set(largeValue))
					if !sticky {
						r.nodes[0].sticky.init(64)
					}
					before, mutation := r.state(0), record.Op{Kind: kind, Key: key, Value: []byte("v"), Expiry: 1 << 31}
					res := r.granted(origin, 0, mutation)[0]
					if res.Cause != record.NoMemory || int(res.Number) != len(key)+len(largeValue) {
						t.Fatalf("%s: without a grant: %.80v", name, res)
					}
					for i := range 3 {
						if r.state(i).Ballot != before.Ballot {
							t.Errorf("%s: the refused mutation has reached node %d", name, i)
						}
					}
					prepares := r.nodes[0].counters.Rounds.Load()
					if res = r.granted(origin, int(res.Number), mutation)[0]; res.Status != want {
						t.Errorf("%s: with a grant: %.80v", name, res)
					}
					if sticky && want == record.Stored && r.nodes[0].counters.Rounds.Load() != prepares {
						t.Errorf("%s: the refusal has used up the promise", name)
					}
				})
			}
		}
	}
}

func TestWhatNeedsNoGrant(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.do(0, set(largeValue))
		r.want("a value of similar size", r.granted(3, 0, set(largeValue[:60<<10]))[0], record.Stored, "")
		r.want("Kai's own work", r.do(3, set(largeValue[:20<<10])), record.Stored, "")
		r.want("a single mutation of a modest value", r.granted(3, 0, set("v"))[0], record.Stored, "")
	})
}

func TestASilentCoordinatorOfALargeValueIsTakenOver(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r, value := newRig(t, 4, majority), strings.Repeat("x", 1_000_000)
		appends := sets(12)
		for i := range appends {
			r.do(0, record.Op{Kind: record.Set, Key: appends[i].Key, Value: []byte(value)})
			appends[i].Kind = record.AppendTo
		}
		r.nodes[3].wires[0].answer(keep)
		var mu sync.Mutex
		var most int64
		r.each(1, []int{0, 2}, func(w *wire) {
			w.setHook(func(*message.Call) message.Status {
				mu.Lock()
				defer mu.Unlock()
				most = max(most, r.nodes[3].borrowed.Load())
				return near
			})
		})
		r.wantAll(r.granted(3, 0, appends...), record.Stored)
		r.nodes[3].wires[0].release()
		time.Sleep(timeout)
		for _, op := range appends {
			if res := r.do(1, record.Op{Kind: record.Get, Key: op.Key}); string(res.Value) != value+"v" {
				t.Errorf("%s has %d bytes", op.Key, len(res.Value))
			}
		}
		mu.Lock()
		defer mu.Unlock()
		if left := r.nodes[3].borrowed.Load(); most == 0 || most > maxBorrowed || left != 0 {
			t.Errorf("up to %d bytes were borrowed, and %d still are", most, left)
		}
	})
}

func TestEachGatOfARoundKeepsItsLimit(t *testing.T) {
	limited := func(kind record.OpKind, limit uint32) *mutation {
		return &mutation{op: record.Op{Kind: kind}, limit: limit}
	}
	var l lane
	if l.limitTo([]*mutation{limited(record.AppendTo, 10), limited(record.Touch, 1000)}); l.limit != 1000 {
		t.Errorf("mutations that share a state have the limit %d", l.limit)
	}
	if l.limitTo([]*mutation{limited(record.GetAndTouch, 10), limited(record.Touch, 0)}); l.limit != 10 {
		t.Errorf("a round with a gat has the limit %d", l.limit)
	}
	if n := foldable([]*mutation{{op: set(largeValue)}, limited(record.GetAndTouch, 10)}); n != 1 {
		t.Error("a gat shares a round with a set beyond its limit")
	}
}

// limitStories each return an error if a refusal for size has done harm.
var limitStories = map[string]func(*rig) error{
	"quorum.RefusalKeepsOrder": func(r *rig) error {
		r.do(0, set(largeValue))
		results := r.granted(3, 0, record.Op{Kind: record.Delete, Key: key}, sets(1)[0], set(largeValue))
		if results[0].Cause != record.NoMemory || results[1].Status != record.Stored {
			return fmt.Errorf("unexpected results: %.80v", results)
		}
		if results[2].Cause != record.Deferred {
			return errors.New("a later mutation has overtaken a refused one")
		}
		return nil
	},
	// An append takes the value beyond the append's own limit, and the acknowledgements are lost.
	"quorum.AttemptHasNoLimit": func(r *rig) error {
		r.do(0, set(largeValue[:freeBytes-len(key)]))
		r.each(0, []int{1, 2}, func(w *wire) {
			w.setHook(func(*message.Call) message.Status {
				w.setHook(nil)
				return mute
			})
		})
		res := r.granted(0, 0, op(record.AppendTo, "v"))[0]
		if res.Status != record.Stored || len(r.state(1).Value) != freeBytes-len(key)+1 {
			return fmt.Errorf("an applied mutation is reported as not applied: %+v", res)
		}
		return nil
	},
}

func playLimit(t *testing.T, story string) (err error) {
	bubble(t, func(t *testing.T) { err = limitStories[story](newRig(t, 4, majority)) })
	return err
}

func TestARefusalForSizeDoesNoHarm(t *testing.T) {
	for story := range limitStories {
		if err := playLimit(t, story); err != nil {
			t.Errorf("%s: %v", story, err)
		}
	}
}

func TestLimitMutants(t *testing.T) {
	for name, symptom := range map[string]string{
		"quorum.RefusalKeepsOrder": "has overtaken", "quorum.AttemptHasNoLimit": "reported as not applied",
	} {
		t.Run(name, func(t *testing.T) { mutant.Catch(t, symptom, func() error { return playLimit(t, name) }, name) })
	}
}

func TestAGetIsChargedBeforeItReadsALargeValueFromTheLocalDisk(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const affordable = 3
		r, gets := newRig(t, 4, majority), sets(10)
		for i := range gets {
			r.do(0, record.Op{Kind: record.Set, Key: gets[i].Key, Value: []byte(largeValue)})
			gets[i] = record.Op{Kind: record.Get, Key: gets[i].Key}
		}
		read := 0
		r.nodes[0].wires[0].setHook(func(call *message.Call) message.Status {
			if call.Completion == nil { // ReadNow finds nothing in memory
				return mute
			}
			if !call.Before.Known {
				read++
			}
			return deliver
		})
		var meter allowance
		meter.left.Store(int64(affordable*len(largeValue) + len(largeValue)/2))
		s, results := r.nodes[0].Open(session.Client{Meter: &meter}), make([]record.Result, len(gets))
		defer s.Close()
		s.Execute(gets, results)
		for i, res := range results {
			if i < affordable && string(res.Value) != largeValue || i >= affordable && res.Cause != record.NoMemory {
				t.Errorf("get %d: %.80v", i, res)
			}
		}
		if read != affordable {
			t.Errorf("%d values were read", read)
		}
	})
}
