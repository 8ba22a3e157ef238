package quorum

import (
	"fmt"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/mutant"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// A state that a write quorum holds is told as it is, though another member is away: written anew, everybody would have to take it again.
func TestChosenWithoutEverybody(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const a, b, c, d, e = 0, 1, 2, 3, 4
		r := newRig(t, 5, ring.Quorum{N: 5, R: 3, W: 3})
		r.nodes[b].wires[a].answer(message.Unreachable)
		r.nodes[b].wires[a].sick.Store(true)
		r.want("missed by a", r.do(b, set("1")), record.Stored, "")
		before := r.state(b)
		r.nodes[a].wires[e].answer(message.Unreachable) // at once; the others take their time
		r.each(a, []int{b, c, d}, func(w *wire) {
			w.answer(keep)
			time.AfterFunc(time.Millisecond, w.release)
		})
		enc, ok := r.nodes[a].Chosen(key)
		var told record.Record
		if !ok || record.Decode(key, enc, &told) != nil || string(told.Value) != "1" {
			t.Errorf("told %v: %q", ok, told.Value)
		}
		if now := r.state(b); now.Ballot != before.Ballot {
			t.Errorf("written anew, at %v instead of %v", now.Ballot, before.Ballot)
		}
		// What only a minority is known to hold is.
		r.each(a, []int{c, d}, func(w *wire) { w.answer(message.Unreachable) })
		if _, ok := r.nodes[a].Chosen(key); ok {
			t.Error("chosen, by two of five")
		}
	})
}

// keepLastCopy has two replicas lose a record unnoticed, and answer before the third. A round of those two would decide
// that the key is absent, and overwrite the last copy.
func keepLastCopy(t *testing.T) (err error) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 3, majority)
		r.want("set", r.do(2, set("1")), record.Stored, "")
		time.Sleep(time.Second) // the third replica gets it too
		clear(r.nodes[0].disk.records)
		clear(r.nodes[1].disk.records)
		r.nodes[0].wires[2].answer(near)
		_, ok := r.nodes[0].Chosen(key)
		time.Sleep(timeout)
		for i := range r.nodes {
			if state := r.state(i); !ok || string(state.Value) != "1" {
				err = fmt.Errorf("the last copy is gone: node %d holds %+v", i, state)
			}
		}
	})
	return err
}

func TestChosenKeepsTheLastCopy(t *testing.T) {
	if err := keepLastCopy(t); err != nil {
		t.Error(err)
	}
}

func TestChosenMutant(t *testing.T) {
	mutant.Catch(t, "the last copy is gone", func() error { return keepLastCopy(t) }, "quorum.Witness")
}
