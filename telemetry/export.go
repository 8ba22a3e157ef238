package telemetry

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"sync/atomic"

	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetricgrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetrichttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

// Spans counts spans on their way out. A span that has ended and is neither exported nor failed is queued, or was
// dropped: see Queue.
type Spans struct{ Ended, Exported, Failed atomic.Uint64 }

// newSpanExporter returns nil if t is nowhere. It does not connect. The exporter reads the OTEL_EXPORTER_OTLP_
// variables from the process, but its default endpoint uses TLS, unlike the specification's.
func newSpanExporter(ctx context.Context, t target) (sdktrace.SpanExporter, error) {
	switch {
	case t.protocol == "":
		return nil, nil //nolint:nilnil // none is asked for
	case t.protocol == protocolGRPC && t.endpoint == "":
		return otlptracegrpc.New(ctx, otlptracegrpc.WithInsecure())
	case t.protocol == protocolGRPC:
		return otlptracegrpc.New(ctx)
	case t.endpoint == "":
		return otlptracehttp.New(ctx, otlptracehttp.WithInsecure())
	}
	return otlptracehttp.New(ctx)
}

// newMetricExporter is newSpanExporter for metrics.
func newMetricExporter(ctx context.Context, t target) (sdkmetric.Exporter, error) {
	switch {
	case t.protocol == "":
		return nil, nil //nolint:nilnil // none is asked for
	case t.protocol == protocolGRPC && t.endpoint == "":
		return otlpmetricgrpc.New(ctx, otlpmetricgrpc.WithInsecure())
	case t.protocol == protocolGRPC:
		return otlpmetricgrpc.New(ctx)
	case t.endpoint == "":
		return otlpmetrichttp.New(ctx, otlpmetrichttp.WithInsecure())
	}
	return otlpmetrichttp.New(ctx)
}

// sampler applies the configured sampler to the spans that were not chosen beforehand.
type sampler struct {
	sdktrace.Sampler
	chosen func(context.Context) bool
}

func newSampler(t Tracing, chosen func(context.Context) bool) sampler {
	s := sampler{sdktrace.ParentBased(sdktrace.AlwaysSample()), chosen}
	if t.Sampler != "" {
		s.Sampler = sdktrace.TraceIDRatioBased(t.Ratio)
	}
	if t.ParentBased {
		s.Sampler = sdktrace.ParentBased(s.Sampler)
	}
	return s
}

func (s sampler) ShouldSample(p sdktrace.SamplingParameters) sdktrace.SamplingResult {
	if s.chosen != nil && s.chosen(p.ParentContext) {
		return sdktrace.SamplingResult{Decision: sdktrace.RecordAndSample}
	}
	return s.Sampler.ShouldSample(p)
}

// ids takes ids from who knows them, else from random numbers.
type ids struct {
	given func(context.Context) (trace.TraceID, trace.SpanID, bool)
}

// NewIDs implements the SDK's IDGenerator.
func (i ids) NewIDs(ctx context.Context) (t trace.TraceID, s trace.SpanID) {
	if i.given != nil {
		if t, s, ok := i.given(ctx); ok {
			return t, s
		}
	}
	random(t[:])
	random(s[:])
	return t, s
}

// NewSpanID implements the SDK's IDGenerator, for spans within a trace.
func (i ids) NewSpanID(ctx context.Context, within trace.TraceID) (s trace.SpanID) {
	if i.given != nil {
		if t, s, ok := i.given(ctx); ok && t == within {
			return s
		}
	}
	random(s[:])
	return s
}

// random fills b, of 8 or 16 bytes, with no part that is zero. The fixed bit is one that ratio samplers ignore.
func random(b []byte) {
	for ; len(b) >= 8; b = b[8:] {
		binary.BigEndian.PutUint64(b, rand.Uint64()|1) //nolint:gosec // names, not secrets
	}
}
