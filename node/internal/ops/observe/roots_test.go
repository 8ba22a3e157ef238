package observe

import (
	"context"
	"encoding/json"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"kai/node/internal/base/caller"
	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/internal/wire/tracing"
	"kai/node/record"
)

// runTracers runs the tracers of an origin and a coordinator. stop waits for their last spans.
func runTracers(t *testing.T) (origin, coordinator *Tracer, stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	services := map[ring.NodeID]*query.Service{}
	connected := func(id ring.NodeID) *Tracer {
		services[id] = query.New(query.Options{
			Self: id, Peers: func(id ring.NodeID) quorum.Replica { return queryLink{services[id]} }})
		tracer := tracerWith(TracerOptions{
			Self: id, RequestTimeout: time.Second, Logger: slog.New(slog.DiscardHandler)})
		tracer.Connect(services[id])
		return tracer
	}
	origin, coordinator = connected("origin"), connected("coordinator")
	var running sync.WaitGroup
	for _, tracer := range []*Tracer{origin, coordinator} {
		running.Go(func() { _ = tracer.Run(ctx) })
	}
	return origin, coordinator, func() { cancel(); running.Wait() }
}

// forwardedSet returns the two flights of an unsampled request.
func forwardedSet(class flight.Class) (sent, ran *flight.Flight) {
	sent, ran = newFlight(class), newFlight(class)
	sent.Steps = []flight.Step{{Node: "coordinator", Kind: message.Mutate, Span: flight.Span()}}
	ran.Context, ran.Forwarded = sent.From(sent.Steps[0].Span), true
	return sent, ran
}

// countParts counts the forwarded requests by their place in the trace. No span may lack its parent.
func countParts(t *testing.T, spans *tracetest.SpanRecorder) (below, roots int) {
	t.Helper()
	byID := map[trace.SpanID]sdktrace.ReadOnlySpan{}
	for _, s := range spans.Ended() {
		byID[s.SpanContext().SpanID()] = s
	}
	for _, s := range byID {
		switch {
		case s.Parent().IsValid() && byID[s.Parent().SpanID()] == nil:
			t.Errorf("the parent of %s is missing", s.Name())
		case attributeOf(s, "kai.forwarded") != "true":
		case s.Parent().IsValid():
			below++
		default:
			roots++
		}
	}
	return below, roots
}

func TestAForwardedRequestHasAParentOnlyIfThatIsExported(t *testing.T) {
	const never = -1
	for name, c := range map[string]struct {
		originAt, coordinatorAt, stopAt time.Duration
		below, roots                    int
	}{
		"the coordinator ends first":              {time.Second, 0, time.Minute, 1, 0},
		"votes let the origin end first":          {0, time.Second, time.Minute, 1, 0},
		"the origin records or claims nothing":    {never, 0, time.Minute, 0, 1},
		"the coordinator records nothing":         {0, never, time.Minute, 0, 0},
		"the coordinator hangs beyond the claim":  {0, 30 * time.Second, time.Minute, 0, 1},
		"the coordinator stops while it is early": {never, 0, time.Second, 0, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			spans := recordSpans(t)
			origin, coordinator, stop := runTracers(t)
			sent, ran := forwardedSet(flight.Slow)
			if c.originAt != never {
				time.AfterFunc(c.originAt, func() { origin.recorder.Add(sent, clock.Now(), 0) })
			}
			if c.coordinatorAt != never {
				time.AfterFunc(c.coordinatorAt, func() { coordinator.recorder.Add(ran, clock.Now(), 0) })
			}
			time.Sleep(c.stopAt)
			stop()
			if below, roots := countParts(t, spans); below != c.below || roots != c.roots {
				t.Errorf("%s: %d parts have a parent, and %d are roots", name, below, roots)
			}
			for _, s := range spans.Ended() {
				if s.SpanContext().TraceID().String() != sent.Trace() {
					t.Errorf("%s: %s is in another trace", name, s.Name())
				}
			}
			if left := coordinator.claims.bytes; left != 0 {
				t.Errorf("%s: %d bytes still wait", name, left)
			}
		})
	}
}

// The nodes' rate limits choose different requests. Those that the origin exports must be complete.
func TestClaimedPartsAreExemptFromTheRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spans := recordSpans(t)
		origin, coordinator, stop := runTracers(t)
		for i := range 3 * routineBurst {
			sent, ran := forwardedSet(flight.Slow)
			coordinator.recorder.Add(ran, clock.Now(), 0)
			if i >= 2*routineBurst {
				origin.recorder.Add(sent, clock.Now(), 0)
			}
		}
		time.Sleep(time.Minute)
		stop()
		if below, roots := countParts(t, spans); below != routineBurst || roots != routineBurst {
			t.Errorf("%d parts have a parent, and %d are roots", below, roots)
		}
	})
}

func TestWaitingPartsAndClaimsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracer := tracerWith(TracerOptions{})
		defer tracer.stopWaiting()
		for range maxWaitingBytes / waiterBytes {
			_, ran := forwardedSet(flight.Failed)
			tracer.recorder.Add(ran, clock.Now(), 0)
			tracer.match(spanKey(newFlight(0).Context[:]), nil)
		}
		if bytes, exported := tracer.claims.bytes, len(tracer.queue.take()); bytes > maxWaitingBytes || exported == 0 {
			t.Errorf("%d bytes wait, and %d parts did not", bytes, exported)
		}
	})
	q := claimsQuestion{}
	for range maxClaimsAtOnce {
		q.Spans = append(q.Spans, make([]byte, len(spanKey{})))
	}
	if text, err := json.Marshal(q); err != nil || len(text) > query.MaxQuestion {
		t.Errorf("the largest question has %d bytes (%v)", len(text), err)
	}
}

// A sampled request that is dropped later would leave the spans of its replicas without a root.
func TestABacklogStopsSamplingBeforeARootIsDropped(t *testing.T) {
	tracer := tracerWith(TracerOptions{Export: Export{Sampler: &flight.Sampler{Ratio: 1}}})
	const total = 20_000
	sampled := 0
	for range total {
		if c := tracer.recorder.Begin(clock.Now(), &record.Op{}, &caller.Caller{}); c.Sampled() {
			sampled++
			tracer.recorder.Add(newFlight(flight.Sampled), clock.Now(), 0)
		}
	}
	queued, dropped := len(tracer.queue.take()), int(tracer.Export().RequestsDropped)
	if sampled == total || queued != sampled || dropped != total-sampled {
		t.Errorf("%d requests were sampled, %d queued and %d counted as dropped", sampled, queued, dropped)
	}
}

func TestARequestIsTheRootIfTheApplicationDoesNotSampleItsParent(t *testing.T) {
	for _, sampled := range []bool{false, true} {
		spans, tracer := recordSpans(t), tracerWith(TracerOptions{})
		op, client := &record.Op{Key: []byte("k")}, &caller.Caller{}
		parent := caller.Parent{Trace: [16]byte{1}, Span: [8]byte{2}, Sampled: sampled}
		client.SetParent(op.Key, parent)
		f := newFlight(flight.Slow)
		f.Context, f.Parent = tracer.recorder.Begin(clock.Now(), op, client), parent.Span
		tracer.tree(t.Context(), f, false)
		s := spans.Ended()[0]
		named := attributeOf(s, "kai.parent.id") == trace.SpanID(parent.Span).String()
		if s.SpanContext().TraceID() != parent.Trace || s.Parent().IsValid() != sampled || named == sampled {
			t.Errorf("sampled %t: %v below %v, with %v", sampled, s.SpanContext(), s.Parent(), s.Attributes())
		}
	}
}

func TestWorkForACommandWithoutASpanIsARoot(t *testing.T) {
	spans, command := recordSpans(t), flight.NewContext().Remote().WithSpanID(tracing.NoParent)
	ctx, end := flight.Work(trace.ContextWithRemoteSpanContext(t.Context(), command), "restore", "", nil)
	_, endInner := flight.Work(ctx, "inner", "", nil)
	endInner(nil)
	end(nil)
	inner, root := spans.Ended()[0], spans.Ended()[1]
	if root.Parent().IsValid() || root.SpanContext().TraceID() != command.TraceID() ||
		inner.Parent().SpanID() != root.SpanContext().SpanID() {
		t.Errorf("%v is below %v, and the inner span below %v", root.SpanContext(), root.Parent(), inner.Parent())
	}
}
