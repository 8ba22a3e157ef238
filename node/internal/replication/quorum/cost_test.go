package quorum

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"kai/node/internal/base/caller"
	"kai/node/internal/wire/flight"
	"kai/node/record"
)

// workload is a batch of requests through one node of a steady cluster. Node 0 coordinates all keys.
type workload struct {
	name        string
	kind        record.OpKind
	node, batch int
}

var workloads = []workload{
	{"get", record.Get, 1, 1}, {"16 gets", record.Get, 1, 16},
	{"set", record.Set, 0, 1}, {"16 sets", record.Set, 0, 16},
	{"forwarded set", record.Set, 1, 1}, {"16 forwarded sets", record.Set, 1, 16},
}

// warm returns a function that executes the batch in a cluster with hints and the given recorder of flights. It has
// run often enough for the pools to be filled, and for the records' lineages to have their full length.
func (w workload) warm(t testing.TB, flights func() *flight.Recorder) (execute func()) {
	r := steady(t)
	for _, nd := range r.nodes {
		nd.opts.Flights = flights()
	}
	s := r.nodes[w.node].Session()
	s.caller = &caller.Caller{}
	ops, results := make([]record.Op, w.batch), make([]record.Result, w.batch)
	for i := range ops {
		ops[i] = record.Op{Kind: record.Set, Key: fmt.Append(nil, "key", i), Value: make([]byte, 100)}
		r.want("set", r.do(0, ops[i]), record.Stored, "")
		ops[i].Kind = w.kind
	}
	execute = func() {
		s.Execute(ops, results)
		if status := results[0].Status; status != record.Stored && status != record.Found {
			t.Fatalf("%s: %+v", w.name, results[0])
		}
	}
	for range 2 * record.MaxRecent {
		execute()
	}
	return execute
}

func noFlights() *flight.Recorder { return nil }

// slowFlights keeps only requests that take a second.
func slowFlights() *flight.Recorder {
	return flight.New(flight.Options{Slow: time.Second, Steady: time.Second / 2})
}

// Requests allocate nothing while all replicas answer, although the nodes keep hints and record flights.
func TestHintsAndFlightsAllocateNothing(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector empties pools at random")
	}
	// A collection or a change of GOMAXPROCS would empty the pools. In real time, a pause would make a request slow.
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for _, w := range workloads {
		bubble(t, func(t *testing.T) {
			execute := w.warm(t, slowFlights)
			// While the clock stands still, a ticket reaches back beyond the key's lineage, and notes are fetched.
			paced := func() { time.Sleep(time.Millisecond); execute() }
			for range 200 { // the replicas' logs of notes grow to their size
				paced()
			}
			if n := testing.AllocsPerRun(200, paced); n != 0 {
				t.Errorf("%s: %v allocations", w.name, n)
			}
		})
	}
}

// BenchmarkCostOfFlights reports how many times as long requests take with a recorder that keeps none of them as
// without one. The two take turns on one processor, so that all work for a request counts.
func BenchmarkCostOfFlights(b *testing.B) {
	for _, w := range workloads {
		b.Run(w.name, func(b *testing.B) {
			defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
			turn := func(execute func()) time.Duration {
				began := time.Now()
				for range 1600 / w.batch {
					execute()
				}
				return time.Since(began)
			}
			recorded, plain := w.warm(b, slowFlights), w.warm(b, noFlights)
			var with, without time.Duration
			for b.Loop() {
				with += turn(recorded)
				without += turn(plain)
			}
			b.ReportMetric(float64(with)/float64(without), "with/without")
		})
	}
}
