package telemetry

import (
	"context"
	"net/http"
	"testing"

	"go.opentelemetry.io/otel"
)

func TestEveryDroppedSpanIsCounted(t *testing.T) {
	const size, total = 8, 1000
	open := make(chan struct{})
	to := newCollector(t, func(*http.Request) { <-open })
	to.Start()
	var spans Spans
	var queue Queue
	shutdown := startIn(t, map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": to.URL, "OTEL_BSP_MAX_QUEUE_SIZE": "8"},
		Options{Spans: &spans, Queue: &queue})
	accepted := 0
	for range total {
		_, span := otel.Tracer("test").Start(t.Context(), "work")
		queue.Watch(span.SpanContext().SpanID(), func() { accepted++ })
		span.End()
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if queue.Wait(ended) == nil || accepted != 0 {
		t.Errorf("the collector hangs, but there is room or %d spans were accepted", accepted)
	}
	close(open)
	if err := queue.Wait(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	const room = size + queueReserve
	if spans.Exported.Load() != room || accepted != room || queue.Dropped() != total-room || len(queue.watched) != 0 {
		t.Errorf("%d exported, %d accepted, %d dropped", spans.Exported.Load(), accepted, queue.Dropped())
	}
}

func TestRefusedSpansAreNotReportedAsAccepted(t *testing.T) {
	to := newCollector(t, nil)
	to.Config.Handler = http.NotFoundHandler()
	to.Start()
	var spans Spans
	var queue Queue
	shutdown := startIn(t, map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": to.URL},
		Options{Spans: &spans, Queue: &queue})
	_, span := otel.Tracer("test").Start(t.Context(), "work")
	queue.Watch(span.SpanContext().SpanID(), func() { t.Error("the span was reported as accepted") })
	span.End()
	_ = shutdown(t.Context())
	if spans.Failed.Load() != 1 || len(queue.watched) != 0 {
		t.Errorf("%d spans failed, %d are watched", spans.Failed.Load(), len(queue.watched))
	}
}
