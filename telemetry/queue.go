package telemetry

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

// queueReserve is the room beyond OTEL_BSP_MAX_QUEUE_SIZE. It takes the spans of one request after Wait has returned,
// and those of background work, which cannot wait.
const queueReserve = 256

// Queue accounts for the spans between their end and the collector's answer. The SDK's batch processor drops spans
// without counting them, so Queue never lets it fill up. The zero value is ready for Options.
type Queue struct {
	dropped atomic.Uint64

	mu      sync.Mutex
	size    int           // 0 if nothing is exported
	pending int           // spans that were admitted and are not answered
	room    chan struct{} // closed when pending falls; nil if nobody waits
	watched map[trace.SpanID]func()
}

// Wait blocks until the queue has room for the spans of one request, or ctx ends.
func (q *Queue) Wait(ctx context.Context) error {
	for {
		q.mu.Lock()
		if q.size == 0 || q.pending < q.size {
			q.mu.Unlock()
			return nil
		}
		if q.room == nil {
			q.room = make(chan struct{})
		}
		room := q.room
		q.mu.Unlock()
		select {
		case <-room:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Watch has accepted called if the collector accepts a sampled span that is about to end. accepted must not block.
func (q *Queue) Watch(span trace.SpanID, accepted func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.watched != nil {
		q.watched[span] = accepted
	}
}

// Dropped counts the spans that found the queue full.
func (q *Queue) Dropped() uint64 { return q.dropped.Load() }

// admit reports whether span has a place in the queue.
func (q *Queue) admit(span trace.SpanID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pending >= q.size+queueReserve {
		q.dropped.Add(1)
		delete(q.watched, span)
		return false
	}
	q.pending++
	return true
}

// answered frees the places of spans.
func (q *Queue) answered(spans []sdktrace.ReadOnlySpan, accepted bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, s := range spans {
		id := s.SpanContext().SpanID()
		if notify := q.watched[id]; notify != nil {
			delete(q.watched, id)
			if accepted {
				notify()
			}
		}
	}
	q.pending -= len(spans)
	if q.room != nil {
		close(q.room)
		q.room = nil
	}
}

// processor returns the SDK's batch processor behind q. getenv comes from Effective.
func (q *Queue) processor(to sdktrace.SpanExporter, spans *Spans, getenv func(string) string) sdktrace.SpanProcessor {
	number := func(name string, fallback int) int {
		if n, err := strconv.Atoi(getenv(name)); err == nil {
			return n
		}
		return fallback
	}
	size := number("OTEL_BSP_MAX_QUEUE_SIZE", sdktrace.DefaultMaxQueueSize)
	// A full queue must hold a full batch, or Wait would last until the processor's timer fires.
	batch := min(size, number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", sdktrace.DefaultMaxExportBatchSize))
	q.mu.Lock()
	q.size, q.watched = size, map[trace.SpanID]func(){}
	q.mu.Unlock()
	batcher := sdktrace.NewBatchSpanProcessor(counting{to, spans, q},
		sdktrace.WithMaxQueueSize(size+queueReserve), sdktrace.WithMaxExportBatchSize(batch))
	return admitting{batcher, spans, q}
}

// admitting counts the spans that end, and passes on those that have a place in the queue.
type admitting struct {
	sdktrace.SpanProcessor
	spans *Spans
	queue *Queue
}

func (a admitting) OnEnd(s sdktrace.ReadOnlySpan) {
	if c := s.SpanContext(); c.IsSampled() {
		a.spans.Ended.Add(1)
		if a.queue.admit(c.SpanID()) {
			a.SpanProcessor.OnEnd(s)
		}
	}
}

// counting counts the collector's answers.
type counting struct {
	sdktrace.SpanExporter
	spans *Spans
	queue *Queue
}

func (c counting) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	err := c.SpanExporter.ExportSpans(ctx, spans)
	c.queue.answered(spans, err == nil)
	if err != nil {
		c.spans.Failed.Add(uint64(len(spans)))
	} else {
		c.spans.Exported.Add(uint64(len(spans)))
	}
	return err
}
