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

	"kai/node/clock"
	"kai/node/flight"
	"kai/node/message"
	"kai/node/record"
	"kai/telemetry"
)

// Measures recording a get of three replicas and exporting its five spans over OTLP, on one processor. The budget is
// 100 µs, so that sampling 1% adds a microsecond per request. The limit allows for machines three times slower.
func TestCostOfSpans(t *testing.T) {
	if os.Getenv("KAI_COST") == "" {
		t.Skip("SKIPPED: KAI_COST=1 measures (make cost)")
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	to := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
	defer to.Close()
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", to.URL)
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "5")
	t.Setenv("OTEL_BSP_MAX_QUEUE_SIZE", "1000000") // nothing is dropped: all of it is paid for
	var spans telemetry.Spans
	stop, err := telemetry.Start(t.Context(), telemetry.Options{Service: "kai", Version: "test", Getenv: os.Getenv, Spans: &spans, IDs: flight.SpanIDs, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	n := newTestTracer(0)
	recorder := flight.New(flight.Options{Slow: time.Second, Ratio: 1, Rate: 1 << 30})
	const limit, count, ms = 300 * time.Microsecond, 10_000, time.Millisecond
	client := &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 50000}
	keep := func() {
		f := &flight.Flight{Context: flight.NewContext(), Took: 2 * ms, Op: record.Get, Partition: 7,
			Status: record.Found, Class: flight.Sampled, Batch: 1, Peer: client, Steps: []flight.Step{
				{Node: "a", Kind: message.Read, Span: flight.Span(), Answer: flight.Answer{At: ms, Status: message.OK, Ballot: record.Ballot{Epoch: 1, Stamp: 9}}},
				{Node: "b", Kind: message.Read, Span: flight.Span(), Answer: flight.Answer{At: ms, Status: message.OK, Ballot: record.Ballot{Epoch: 1, Stamp: 9}, Digest: true}},
				{Node: "c", Kind: message.Read, Span: flight.Span()},
			}}
		recorder.Add(f, clock.Now(), 1)
		n.spans(t.Context(), f)
	}
	best, rounds := time.Hour, uint64(0)
	for ; rounds < 8 && (rounds < 2 || best > limit); rounds++ { // of several the best counts: others may use this machine
		begun := time.Now()
		for range count {
			keep()
		}
		for spans.Exported.Load() < 5*count*(rounds+1) && time.Since(begun) < time.Minute {
			time.Sleep(ms)
		}
		best = min(best, time.Since(begun)/count)
	}
	if err := stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := spans.Exported.Load(); got != 5*count*rounds {
		t.Fatalf("%d of %d spans were exported", got, 5*count*rounds)
	}
	if t.Logf("%v a request of five spans", best); best > limit {
		t.Errorf("a kept request costs %v, more than %v", best, limit)
	}
}
