package observe

import (
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"testing"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/test/testwait"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
	"kai/telemetry"
)

// BenchmarkCostOfSpans reports how many times as long it takes to record a get of three replicas and export its seven
// spans over OTLP as only to record it. It uses one processor, so that the exporter's work counts.
func BenchmarkCostOfSpans(b *testing.B) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	to := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
	defer to.Close()
	b.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", to.URL)
	b.Setenv("OTEL_BSP_SCHEDULE_DELAY", "5")
	b.Setenv("OTEL_BSP_MAX_QUEUE_SIZE", "1000000") // nothing is dropped: all of it is paid for
	var spans telemetry.Spans
	stop, err := telemetry.Start(b.Context(), telemetry.Options{
		Service: "kai", Version: "test", Getenv: os.Getenv, Spans: &spans, IDs: flight.SpanIDs,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		b.Fatal(err)
	}
	n := newTestTracer(0)
	recorder := flight.New(flight.Options{Slow: time.Second, Ratio: 1, Rate: 1 << 30})
	const ms = time.Millisecond
	client := &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 50000}
	keep := func() *flight.Flight {
		f := &flight.Flight{Context: flight.NewContext(), Took: 2 * ms, Op: record.Get, Partition: 7,
			Status: record.Found, Class: flight.Sampled, Batch: 1, Peer: client, Steps: []flight.Step{
				{Node: "a", Kind: message.Read, Span: flight.Span(), Answer: flight.Answer{At: ms, Status: message.OK, Ballot: record.Ballot{Epoch: 1, Stamp: 9}}},
				{Node: "b", Kind: message.Read, Span: flight.Span(), Answer: flight.Answer{At: ms, Status: message.OK, Ballot: record.Ballot{Epoch: 1, Stamp: 9}, Digest: true}},
				{Node: "c", Kind: message.Read, Span: flight.Span()},
			}}
		recorder.Add(f, clock.Now(), 1)
		return f
	}
	var requests uint64
	began := time.Now()
	for b.Loop() {
		n.tree(b.Context(), keep(), false)
		requests++
	}
	testwait.Until(b, "all spans are exported", func() bool { return spans.Exported.Load() == 7*requests })
	exported := time.Since(began)
	if err := stop(b.Context()); err != nil {
		b.Fatal(err)
	}
	began = time.Now()
	for range requests {
		keep()
	}
	b.ReportMetric(float64(exported)/float64(time.Since(began)), "exported/recorded")
	b.ReportMetric(float64(exported)/float64(requests), "ns/op")
}
