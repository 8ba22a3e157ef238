package flight

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"kai/node/internal/base/caller"
	"kai/node/internal/base/clock"
	"kai/node/record"
)

// from returns a get, and a caller that names parent for it unless that is nil.
func from(parent *caller.Parent) (*record.Op, *caller.Caller) {
	op, c := &record.Op{Key: []byte("k")}, &caller.Caller{}
	if parent != nil {
		c.SetParent(op.Key, *parent)
	}
	return op, c
}

func TestHeadSampling(t *testing.T) {
	const n = 1000
	parents := []*caller.Parent{nil, {Trace: [16]byte{1, 8: 0xff}, Sampled: true}, {Trace: [16]byte{2}}}
	for name, c := range map[string]struct {
		o    Options
		want [3]int // of n at once: without a parent, with a sampled one, with an unsampled one
	}{
		"default":                {Options{Steady: time.Second}, [3]int{steadyBurst, 100, 0}},
		"parents ignored":        {Options{Steady: time.Second, IgnoreParents: true}, [3]int{10, 10, 10}},
		"ratio 0":                {Options{}, [3]int{}},
		"ratio 1":                {Options{Ratio: 1}, [3]int{100, 100, 100}},
		"tiny ratio":             {Options{Ratio: 1e-18}, [3]int{0, 100, 0}},
		"always_on":              {Options{Sampler: &Sampler{Ratio: 1}}, [3]int{n, n, n}},
		"always_on, tiny ratio":  {Options{Sampler: &Sampler{Ratio: 1}, Ratio: 1e-18}, [3]int{0, n, 0}},
		"parentbased_always_on":  {Options{Sampler: &Sampler{Ratio: 1, ParentBased: true}}, [3]int{n, n, 0}},
		"parentbased_always_off": {Options{Sampler: &Sampler{ParentBased: true}}, [3]int{0, n, 0}},
		"traceidratio":           {Options{Sampler: &Sampler{Ratio: 1e-18}}, [3]int{0, 0, n}},
	} {
		for i, parent := range parents {
			r, now, got := New(c.o), clock.Now(), 0
			op, client := from(parent)
			for range n {
				context := r.Begin(now, op, client)
				if context.Sampled() {
					got++
				}
				if parent != nil && ([16]byte(context[:16]) == parent.Trace) == c.o.IgnoreParents {
					t.Fatalf("%s: the trace is %s", name, context.Trace())
				}
			}
			if got != c.want[i] {
				t.Errorf("%s, parent %+v: %d sampled, want %d", name, parent, got, c.want[i])
			}
		}
	}
}

func TestRatioAgreesWithTheSDK(t *testing.T) {
	const ratio, n = 0.002, 100_000
	ours, theirs, sampled := Sampler{Ratio: ratio}, sdktrace.TraceIDRatioBased(ratio), 0
	for range n {
		c := NewContext()
		want := theirs.ShouldSample(sdktrace.SamplingParameters{ParentContext: t.Context(), TraceID: [16]byte(c[:16])})
		if got := ours.samples(c[:16], nil); got != (want.Decision == sdktrace.RecordAndSample) {
			t.Fatalf("%s: sampled is %t", c.Trace(), got)
		} else if got {
			sampled++
		}
	}
	if sampled < ratio*n/2 || sampled > ratio*n*2 {
		t.Errorf("%d of %d new traces are sampled at a ratio of %v", sampled, n, ratio)
	}
}

func TestSteadySample(t *testing.T) {
	r, now := New(Options{Steady: time.Second}), clock.Now()
	get, client := from(nil)
	set := &record.Op{Kind: record.Set, Key: get.Key}
	count := func(op *record.Op, c *caller.Caller) (n int) {
		for ms := range 5000 {
			if context := r.Begin(now+time.Duration(ms)*time.Millisecond, op, c); context.Sampled() {
				n++
			}
		}
		return n
	}
	internal, sets, gets := count(get, nil), count(set, client), count(get, client)
	if want := steadyBurst + 4; internal != 0 || sets != want || gets != want {
		t.Errorf("in five seconds: %d internal requests, %d sets and %d gets", internal, sets, gets)
	}
	if n := testing.AllocsPerRun(100, func() { r.Begin(now, get, client) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestBatchesAndInternalRequestsDoNotFillTheRing(t *testing.T) {
	r := New(Options{Keep: 4})
	add := func(batch uint64, waited time.Duration, internal bool, class Class) {
		steps := []Step{{Answer: Answer{At: waited}}}
		r.Add(&Flight{Class: class, BatchID: batch, Internal: internal, Steps: steps}, clock.Now(), 0)
	}
	add(1, 1, false, Slow)
	for i := range 100 {
		add(2, time.Duration((i+50)%100), false, Slow)
		add(uint64(10+i), 1, true, Slow)
	}
	add(2, 7, false, Slow|Diverged)
	all := r.Batches(Slow|Diverged, false, 9)
	if len(all) != 2 || all[0].Recorded != 101 || all[1].Recorded != 1 || len(r.Batches(Slow, true, 9)) != 1 {
		t.Fatalf("%+v", all)
	}
	var waited []time.Duration
	for _, f := range all[0].Examples {
		waited = append(waited, f.waited())
	}
	if !slices.Equal(waited, []time.Duration{7, 99, 98}) {
		t.Errorf("the examples waited %v", waited)
	}
	for batch := range uint64(9) {
		add(3+batch, 1, false, Slow)
	}
	if h := r.clients.histories[0]; len(h.byID) != 4 || r.Batches(Slow, false, 9)[3].Examples[0].BatchID != 8 {
		t.Errorf("the ring holds %v", h.byID)
	}
}

// Two nodes that started at different times keep the same requests, so that a forwarded one has both its parts.
func TestLimitsOfAllRecordersBeginTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		origin := New(Options{Slow: time.Second, Rate: 1})
		time.Sleep(time.Second / 2)
		coordinator := New(Options{Slow: time.Second, Rate: 1})
		for i := range 30 {
			a, b := origin.Classify(time.Hour, record.Stored, 0), coordinator.Classify(time.Hour, record.Stored, 0)
			if a != b {
				t.Errorf("request %d is %v at the origin and %v at the coordinator", i, a.Names(), b.Names())
			}
			time.Sleep(time.Second / 10)
		}
	})
}
