package quorum

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/base/caller"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// recordAll makes every node record with o, and returns what each of them exports.
func (r *rig) recordAll(o flight.Options) []chan *flight.Flight {
	var all []chan *flight.Flight
	for _, nd := range r.nodes {
		flights := make(chan *flight.Flight, 100)
		o.Slow, o.Export = timeout/20, func(f *flight.Flight) { flights <- f }
		nd.opts.Flights, all = flight.New(o), append(all, flights)
	}
	return all
}

// execute runs ops as one batch of client at node i.
func (r *rig) execute(i int, client *caller.Caller, ops ...record.Op) {
	s := r.nodes[i].Session()
	defer s.Close()
	s.caller = client
	s.Execute(ops, make([]record.Result, len(ops)))
}

// An unsampled request that turns out slow is still part of the application's trace, on both nodes.
func TestForwardedSetKeepsItsParent(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		flights := r.recordAll(flight.Options{Steady: time.Second})
		r.withoutTakeovers(3)
		for _, slow := range r.nodes[0].wires[1:3] {
			slow.answer(keep, message.Accept, message.Prepare)
			go func() { time.Sleep(timeout / 10); slow.heal(); slow.release() }()
		}
		op, client, parent := set("v"), &caller.Caller{}, caller.Parent{Trace: [16]byte{1}, Span: [8]byte{2}}
		client.SetParent(op.Key, parent)
		r.execute(3, client, op)
		asked, ran := <-flights[3], <-flights[0]
		if [16]byte(asked.Context[:16]) != parent.Trace || asked.Parent != parent.Span || asked.Class != flight.Slow {
			t.Errorf("the client's node recorded %+v", asked)
		}
		if ran.Context != asked.From(asked.Steps[0].Span) || ran.BatchID != asked.BatchID || ran.Internal {
			t.Errorf("the coordinator recorded %+v for %+v", ran, asked)
		}
	})
}

func TestInternalRequestsAreMarkedOnBothNodes(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		flights := r.recordAll(flight.Options{Sampler: &flight.Sampler{Ratio: 1}})
		if _, err := r.nodes[3].Decide(t.Context(), []byte("k"), []byte("v")); err != nil {
			t.Fatal(err)
		}
		if asked, ran := <-flights[3], <-flights[0]; !asked.Internal || !ran.Internal || ran.Op != record.Add {
			t.Errorf("asked %+v, ran %+v", asked, ran)
		}
	})
}

// That includes gets that share a read, and requests that are refused without being tried.
func TestEveryRequestOfABatchHasItsOwnFlight(t *testing.T) {
	for _, fault := range []message.Status{0, message.Unreachable} {
		bubble(t, func(t *testing.T) {
			r := newRig(t, 3, majority)
			flights := r.recordAll(flight.Options{Sampler: &flight.Sampler{Ratio: 1}})[0]
			if fault != 0 {
				r.nodes[0].wires[1].answer(fault)
				r.nodes[0].wires[2].answer(fault)
			}
			ops := []record.Op{get(), get(), {Key: []byte("other")}, set("v"), set("w"), get()}
			r.execute(0, &caller.Caller{}, ops...)
			if len(flights) != len(ops) {
				t.Fatalf("%v: %d flights for %d requests", fault, len(flights), len(ops))
			}
			seen, batches := map[string]bool{}, map[uint64]bool{}
			for range ops {
				f := <-flights
				names := []string{f.Trace()}
				for _, step := range f.Steps {
					if step.Span != 0 {
						names = append(names, fmt.Sprint(step.Span))
					}
				}
				for _, name := range names {
					if seen[name] {
						t.Errorf("%v: two flights use the ID %s", fault, name)
					}
					seen[name] = true
				}
				batches[f.BatchID] = true
			}
			if len(batches) != 1 {
				t.Errorf("%v: %d batches", fault, len(batches))
			}
		})
	}
}

// A long get takes several Executes, but its keys arrived together.
func TestABatchIsWhatArrivedInOneRead(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 3, majority)
		flights := r.recordAll(flight.Options{Sampler: &flight.Sampler{Ratio: 1}})[0]
		s, client := r.nodes[0].Session(), &caller.Caller{}
		defer s.Close()
		s.caller = client
		batchAt := func(reads uint32) uint64 {
			client.Reads = reads
			s.Execute([]record.Op{get()}, make([]record.Result, 1))
			return (<-flights).BatchID
		}
		if first, second, next := batchAt(1), batchAt(1), batchAt(2); first != second || next == first {
			t.Errorf("the batches are %x, %x and %x", first, second, next)
		}
	})
}

// A read asks a member twice if their sums differ. A new span ID would leave the replica's first span without a parent.
func TestMemberThatIsAskedAgainKeepsItsSpan(t *testing.T) {
	read := groupTrace{trace{flight.NewContext()}, make([]memberAnswer, 2)}
	read.context.Sample()
	first, other := read.ask(0), read.ask(1)
	if again := read.ask(0); again != first || other == first {
		t.Errorf("the member was told %x and then %x, and another one %x", first, again, other)
	}
}

// A batch that is refused its holds has told the replicas its traces all the same.
func TestEveryTraceOfAnAbandonedBatchHasARoot(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		flights := r.recordAll(flight.Options{Sampler: &flight.Sampler{Ratio: 1}})[3]
		var told []flight.Context
		r.nodes[3].wires[0].setHook(func(call *message.Call) message.Status {
			if call.Kind == message.Prepare && call.Hold {
				told = append(told, flight.Context(call.Trace))
				return message.Busy
			}
			return deliver
		})
		r.wantAll(r.inOrder(3, sets(4)), record.Stored)
		roots := map[string]bool{}
		for len(flights) > 0 {
			roots[(<-flights).Trace()] = true
		}
		if len(told) == 0 {
			t.Fatal("no batch was tried")
		}
		for _, context := range told {
			if !roots[context.Trace()] {
				t.Errorf("trace %s has no root", context.Trace())
			}
		}
	})
}

func TestConsensusReachesTracingOnlyThroughTheSeam(t *testing.T) {
	allowed := []string{"trace.go", "trace_flight.go", "coordinator.go", "hint.go"} // the last two declare options
	names, err := filepath.Glob("*.go")
	if err != nil || len(names) == 0 {
		t.Fatalf("no source files: %v", err)
	}
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		traces := bytes.Contains(text, []byte(`/wire/flight"`)) || bytes.Contains(text, []byte("opts.Flights"))
		if traces && !strings.HasSuffix(name, "_test.go") && !slices.Contains(allowed, name) {
			t.Errorf("%s uses package flight; report the event through trace.go", name)
		}
	}
}
