package observe

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"kai/node/console"
	"kai/node/internal/base/beat"
	"kai/node/internal/wire/flight"
)

const (
	// exportQueueBytes bounds the recorded requests that wait for export: about 8,000 gets. They hold no key or value.
	exportQueueBytes = 4 << 20
	// ordinaryQueueBytes leaves the rest of the queue to requests that were slow or went wrong.
	ordinaryQueueBytes = exportQueueBytes / 4 * 3
	// samplingQueueBytes leaves room for the sampled requests that are still running. Their replicas export spans
	// whatever becomes of the root, so a backlog must stop a request before it is sampled rather than drop it later.
	samplingQueueBytes = exportQueueBytes / 2

	lossCheckEvery = 5 * time.Second
	lossLogEvery   = time.Minute
	// lossMemory is how long a loss is reported as a problem.
	lossMemory = 10 * time.Minute

	fixDropped = "sample fewer requests, for example with KAI_TRACE_RATIO=0.001, or check that the " +
		"collector is reachable and keeps up"
	fixFailed = "check the collector and the OTEL_EXPORTER_OTLP_ settings; the node's log has the error"
)

// recorded is either a request of this node or its part in another node's request.
type recorded struct {
	flight *flight.Flight
	part   *flight.Part
	// unclaimed marks a forwarded request whose origin has not reported that it exports the parent span.
	unclaimed bool
}

func (r recorded) bytes() int64 {
	if r.part != nil {
		return int64(unsafe.Sizeof(r) + unsafe.Sizeof(*r.part))
	}
	steps := uintptr(cap(r.flight.Steps)) * unsafe.Sizeof(flight.Step{})
	return int64(unsafe.Sizeof(r) + unsafe.Sizeof(*r.flight) + steps)
}

// exportQueue passes recorded requests from the request path, which never waits, to one consumer.
type exportQueue struct {
	ready   chan struct{} // capacity 1
	bytes   atomic.Int64  // pushed and not released
	dropped atomic.Uint64

	mu      sync.Mutex
	waiting []recorded
}

func (q *exportQueue) push(r recorded) {
	limit := int64(exportQueueBytes)
	switch {
	case r.part != nil, r.flight.Forwarded && r.flight.Class == flight.Sampled: // not the root of its trace
		limit = samplingQueueBytes
	case r.flight.Class == flight.Sampled:
		limit = ordinaryQueueBytes
	}
	if q.bytes.Add(r.bytes()) > limit {
		q.release(r)
		q.dropped.Add(1)
		return
	}
	q.mu.Lock()
	q.waiting = append(q.waiting, r)
	q.mu.Unlock()
	select {
	case q.ready <- struct{}{}:
	default:
	}
}

// admit reports whether there is room to sample another request. A refusal counts as a drop.
func (q *exportQueue) admit() bool {
	if q.bytes.Load() < samplingQueueBytes {
		return true
	}
	q.dropped.Add(1)
	return false
}

// take returns all that waits. The caller releases each.
func (q *exportQueue) take() []recorded {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := q.waiting
	q.waiting = nil
	return all
}

func (q *exportQueue) release(r recorded) { q.bytes.Add(-r.bytes()) }

// losses remembers when the counts of lost spans last grew.
type losses struct {
	mu                  sync.Mutex
	dropped, failed     uint64
	droppedAt, failedAt time.Time
}

// Export reports what is traced and what was lost on the way to the collector.
func (t *Tracer) Export() console.TraceExport {
	l := &t.losses
	l.mu.Lock()
	defer l.mu.Unlock()
	e := console.TraceExport{
		Destination: t.o.Export.Destination, Traced: t.traced(), RequestsDropped: t.queue.dropped.Load(),
	}
	if t.o.Spans != nil {
		_, e.SpansExported, e.SpansFailed = t.o.Spans()
	}
	if t.o.Export.Queue != nil {
		e.SpansDropped = t.o.Export.Queue.Dropped()
	}
	if dropped := e.RequestsDropped + e.SpansDropped; dropped > l.dropped {
		l.dropped, l.droppedAt = dropped, time.Now()
	}
	if e.SpansFailed > l.failed {
		l.failed, l.failedAt = e.SpansFailed, time.Now()
	}
	switch {
	case l.failed > 0 && time.Since(l.failedAt) < lossMemory:
		e.Problem, e.Fix = fmt.Sprintf("%d spans could not be sent to %s", e.SpansFailed, e.Destination), fixFailed
	case l.dropped > 0 && time.Since(l.droppedAt) < lossMemory:
		e.Problem, e.Fix = fmt.Sprintf("%d traced requests and %d other spans were dropped because the export "+
			"queue was full", e.RequestsDropped, e.SpansDropped), fixDropped
	}
	return e
}

// logLosses warns of new losses, at most once in lossLogEvery, until ctx ends.
func (t *Tracer) logLosses(ctx context.Context) {
	var logged console.TraceExport
	var loggedAt time.Time
	for running := true; running; {
		running = beat.Sleep(ctx, lossCheckEvery)
		e := t.Export()
		requests, spans, failed := e.RequestsDropped-logged.RequestsDropped, e.SpansDropped-logged.SpansDropped,
			e.SpansFailed-logged.SpansFailed
		if requests+spans+failed > 0 && (!running || time.Since(loggedAt) >= lossLogEvery) {
			t.o.Logger.Warn("traces were lost", "requests_dropped", requests, "spans_dropped", spans,
				"spans_failed", failed, "fix", e.Fix)
			logged, loggedAt = e, time.Now()
		}
	}
}
