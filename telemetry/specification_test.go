package telemetry

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel"
)

// collector counts the OTLP requests for traces. It calls hook, if not nil, before it answers any request.
type collector struct {
	*httptest.Server
	traces atomic.Int32
}

func newCollector(t *testing.T, hook func(*http.Request)) *collector {
	c := &collector{}
	c.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if hook != nil {
			hook(r)
		}
		if r.URL.Path == "/v1/traces" {
			c.traces.Add(1)
		}
	}))
	t.Cleanup(c.Close)
	return c
}

// startIn starts the SDK with environ in the process's environment.
func startIn(t *testing.T, environ map[string]string, o Options) (shutdown func(context.Context) error) {
	t.Helper()
	before := otel.GetTracerProvider()
	t.Cleanup(func() { otel.SetTracerProvider(before) })
	for name, value := range environ {
		t.Setenv(name, value)
	}
	o.Service, o.Logger = "kai", slog.New(slog.DiscardHandler)
	o.Getenv = func(name string) string { return environ[name] }
	shutdown, err := Start(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	return shutdown
}

func endSpan(ctx context.Context) {
	_, span := otel.Tracer("test").Start(ctx, "work")
	span.End()
}

func TestNamesIgnoreCaseAndUnknownOnesAreIgnored(t *testing.T) {
	for _, names := range [][2]string{{"OTLP", "HTTP/Protobuf"}, {"zipkin", "http/json"}, {"console, otlp", ""}} {
		to := newCollector(t, nil)
		to.Start()
		shutdown := startIn(t, map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": to.URL,
			"OTEL_TRACES_EXPORTER": names[0], "OTEL_EXPORTER_OTLP_PROTOCOL": names[1]}, Options{})
		endSpan(t.Context())
		if err := shutdown(t.Context()); err != nil || to.traces.Load() != 1 {
			t.Errorf("%q: %d exports, %v", names, to.traces.Load(), err)
		}
	}
}

func TestExplicitExporterUsesTheDefaultEndpoint(t *testing.T) {
	ln, err := net.Listen("tcp", "localhost:4318")
	if err != nil {
		t.Skip("SKIPPED: the default OTLP port is in use")
	}
	to := newCollector(t, nil)
	to.Listener.Close()
	to.Listener = ln
	to.Start()
	shutdown := startIn(t, map[string]string{"OTEL_TRACES_EXPORTER": "otlp"}, Options{})
	endSpan(t.Context())
	if err := shutdown(t.Context()); err != nil || to.traces.Load() != 1 {
		t.Errorf("%d exports, %v", to.traces.Load(), err)
	}
}

func TestSlowMetricsDoNotDelayTheLastSpans(t *testing.T) {
	traced := make(chan struct{})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	to := newCollector(t, func(r *http.Request) {
		if r.URL.Path == "/v1/traces" {
			close(traced)
		}
		select {
		case <-traced:
		case <-ctx.Done():
		}
	})
	to.Start()
	shutdown := startIn(t, map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": to.URL, "OTEL_BSP_SCHEDULE_DELAY": "60000"},
		Options{Metrics: prometheus.NewRegistry()})
	endSpan(t.Context())
	if err := shutdown(ctx); err != nil || to.traces.Load() != 1 {
		t.Errorf("%d exports, %v", to.traces.Load(), err)
	}
}

// For release 2f1a035, Getenv had to know only the endpoints, and the SDK read the sampler from the process.
func TestSamplerOfTheProcessAppliesIfGetenvHasNone(t *testing.T) {
	to := newCollector(t, nil)
	to.Start()
	t.Setenv("OTEL_TRACES_SAMPLER", "always_off")
	shutdown := startIn(t, map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": to.URL}, Options{})
	endSpan(t.Context())
	if err := shutdown(t.Context()); err != nil || to.traces.Load() != 0 {
		t.Errorf("%d exports, %v", to.traces.Load(), err)
	}
}
