package observe

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"
	"golang.org/x/time/rate"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/internal/wire/peer"
)

const (
	// steadyInterval paces the default sample of ordinary requests: one read and one write in each.
	steadyInterval = 500 * time.Millisecond
	// routineRate and routineBurst bound the default export of each routine class, in requests a second. Spans of all
	// that the recorder keeps would cost a saturated cluster several percent of its throughput.
	routineRate, routineBurst = 10, 100
	// flushTimeout bounds how long a stopping node turns its last requests into spans.
	flushTimeout = time.Second
)

// Export describes the process's trace exporter. With the zero value, the default sample goes to the global tracer
// provider.
type Export struct {
	// Disabled means that no spans are exported. Requests are still recorded for the console.
	Disabled bool
	// Destination names the collector in the log. It must hold no credentials.
	Destination string
	// Sampler is nil unless OTEL_TRACES_SAMPLER is set.
	Sampler *flight.Sampler
	// SampledOnly leaves out requests that are recorded only for their outcome, such as slow ones.
	SampledOnly bool
	// IgnoreParents disregards the traceparent of client requests.
	IgnoreParents bool
	// Queue may be nil.
	Queue SpanQueue
}

// SpanQueue is the exporter's queue; see telemetry.Queue.
type SpanQueue interface {
	Wait(context.Context) error
	Watch(span trace.SpanID, accepted func())
	Dropped() uint64
}

// TracerOptions configures a Tracer.
type TracerOptions struct {
	Self                          ring.NodeID
	Cluster, ClientAddr, PeerAddr string
	Links                         func() []*peer.Client
	// NameOf returns a node's name, if it has one. It may be nil.
	NameOf func(ring.NodeID) string
	// RequestTimeout bounds how much later than its forwarded part a request ends.
	RequestTimeout time.Duration
	// Slow is the latency from which a request is recorded. Zero turns all recording off.
	Slow time.Duration
	// Ratio is the fraction of ordinary requests to record. It applies, even if 0, only with RatioIsSet.
	Ratio      float64
	RatioIsSet bool
	Export     Export
	// Spans may be nil.
	Spans  func() (ended, exported, failed uint64)
	Logger *slog.Logger
}

// Tracer owns the flight recorder and turns recorded requests into spans, off the request path.
type Tracer struct {
	o         TracerOptions
	sampling  flight.Options
	recorder  *flight.Recorder
	queue     exportQueue
	claims    claims
	exemplars exemplarTable
	losses    losses
	routine   map[flight.Class]*rate.Limiter // nil unless the default sample applies
	limited   atomic.Uint64

	// These belong to the goroutine that makes spans.
	server   []attribute.KeyValue
	peers    map[ring.NodeID]string
	peersAge time.Time
}

// NewTracer returns a Tracer; it exports nothing until Run.
func NewTracer(o TracerOptions) *Tracer {
	t := &Tracer{o: o, sampling: o.sampling(), server: addressAttributes(nil, "server", o.ClientAddr)}
	t.queue.ready = make(chan struct{}, 1)
	t.claims.unsent, t.claims.waiting = make(chan claim, maxClaims), map[spanKey]*waiter{}
	if o.Slow <= 0 {
		return t
	}
	if t.sampling.Steady > 0 {
		t.routine = map[flight.Class]*rate.Limiter{}
		for _, class := range []flight.Class{flight.Slow, flight.Diverged, flight.Hinted} {
			t.routine[class] = rate.NewLimiter(routineRate, routineBurst)
		}
	}
	recording := t.sampling
	if o.Export.Disabled {
		recording.Export = func(f *flight.Flight) { t.exemplars.offer(f, nil) }
	} else {
		recording.ExportPart = func(p flight.Part) { t.queue.push(recorded{part: &p}) }
		recording.Export = func(f *flight.Flight) {
			switch {
			case f.Forwarded && f.Class&flight.Sampled == 0 && !o.Export.SampledOnly:
				t.match(spanKey(f.Context[:]), f)
			case t.exports(f):
				t.queue.push(recorded{flight: f})
			}
		}
	}
	recording.Admit = t.queue.admit
	t.recorder = flight.New(recording)
	return t
}

// exports decides whether a recorded request becomes spans.
func (t *Tracer) exports(f *flight.Flight) bool {
	switch {
	case f.Class&flight.Sampled != 0:
		return true
	case t.o.Export.SampledOnly:
		return false
	case t.routine == nil || f.Class&flight.Failed != 0:
		return true
	}
	for class, limiter := range t.routine {
		if f.Class&class != 0 && limiter.Allow() {
			return true
		}
	}
	t.limited.Add(1)
	return false
}

// sampling combines KAI_TRACE_RATIO with the sampler. A sampler costs too much to apply without an exporter.
func (o TracerOptions) sampling() flight.Options {
	s := flight.Options{Slow: o.Slow, Ratio: o.Ratio, IgnoreParents: o.Export.IgnoreParents}
	switch {
	case o.RatioIsSet && o.Ratio == 0:
	case o.Export.Sampler != nil && !o.Export.Disabled:
		s.Sampler = o.Export.Sampler
	case o.Ratio == 0:
		s.Steady = steadyInterval
	}
	return s
}

// traced says in words which requests are recorded.
func (t *Tracer) traced() string {
	s := t.sampling
	if s.Slow <= 0 {
		return "no requests, because KAI_TRACE_SLOW is 0"
	}
	var parts []string
	if s.Sampler != nil {
		switch ratio := s.Sampler.Ratio; {
		case ratio >= 1:
			parts = append(parts, "every request")
		case ratio > 0:
			parts = append(parts, fmt.Sprintf("%.4g%% of traces", 100*ratio))
		default:
			parts = append(parts, "no ordinary requests")
		}
		if s.Sampler.ParentBased {
			parts[0] += " unless a traceparent says otherwise"
		}
		if parts[0] += " (OTEL_TRACES_SAMPLER)"; s.Ratio > 0 && s.Ratio < 1 {
			parts[0] += fmt.Sprintf(", thinned to %.4g%% (KAI_TRACE_RATIO)", 100*s.Ratio)
		}
	} else if s.Ratio > 0 {
		parts = append(parts, fmt.Sprintf("%.4g%% of requests, up to 100 a second (KAI_TRACE_RATIO)", 100*s.Ratio))
	} else if s.Steady > 0 {
		parts = append(parts, fmt.Sprintf("%d ordinary requests a second", 2*time.Second/s.Steady))
	} else {
		parts = append(parts, "no ordinary requests (KAI_TRACE_RATIO is 0)")
	}
	if s.Sampler == nil && (s.Ratio > 0 || s.Steady > 0) && !s.IgnoreParents {
		parts = append(parts, "requests with a sampled traceparent")
	}
	if !t.o.Export.SampledOnly || t.o.Export.Disabled {
		parts = append(parts, fmt.Sprintf("slow (%v), failed, diverged and hinted requests", s.Slow))
	}
	return strings.Join(parts, "; ")
}

// Recorder returns the flight recorder, or nil if recording is off.
func (t *Tracer) Recorder() *flight.Recorder { return t.recorder }

// Run passes spans to the global tracer provider until ctx ends.
func (t *Tracer) Run(ctx context.Context) error {
	destination := t.o.Export.Destination
	if destination == "" {
		destination = "the console and kai trace only"
	}
	t.o.Logger.Info("tracing", "traced", t.traced(), "destination", destination)
	if t.o.Export.Disabled {
		return nil
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	watching, stopWatching := context.WithCancel(context.WithoutCancel(ctx))
	defer stopWatching() // after the flush, which may lose requests too
	watcher.Go(func() { t.logLosses(watching) })
	watcher.Go(func() { t.sendClaims(ctx) })

	flushing, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	context.AfterFunc(ctx, func() { time.AfterFunc(flushTimeout, cancel) })
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-t.queue.ready:
		}
		t.exportQueued(flushing)
	}
	t.stopWaiting()
	t.exportQueued(flushing)
	return nil
}

// exportQueued waits for the exporter instead of losing single spans there, so that a drop costs whole requests.
func (t *Tracer) exportQueued(ctx context.Context) {
	chosen := flight.Choose(ctx)
	all := t.queue.take()
	for i, r := range all {
		switch queue := t.o.Export.Queue; {
		case ctx.Err() != nil || queue != nil && queue.Wait(ctx) != nil:
			t.queue.dropped.Add(1)
		case r.part != nil:
			t.partSpan(chosen, r.part)
		default:
			t.tree(chosen, r.flight, r.unclaimed)
			t.claimParts(r.flight)
		}
		all[i] = recorded{}
		t.queue.release(r)
	}
}

// Served records a sampled message that this node has answered.
func (t *Tracer) Served(call *message.Call, took time.Duration) {
	if call.Kind == message.Mutate {
		return // the coordinator records a forwarded mutation as a request of its own
	}
	t.recorder.AddPart(flight.Part{
		Context: call.Trace, Kind: call.Kind, Partition: call.Partition, Began: time.Now().Add(-took), Took: took,
		Timing: call.Reply.Timing, Status: call.Reply.Status,
	})
}

// addrs returns the peer address of every node, including this one.
func (t *Tracer) addrs() map[ring.NodeID]string {
	addrs := map[ring.NodeID]string{t.o.Self: t.o.PeerAddr}
	for _, link := range t.o.Links() {
		addrs[link.Node()] = link.Addr()
	}
	return addrs
}
