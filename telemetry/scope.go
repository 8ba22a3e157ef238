package telemetry

import (
	"context"

	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"
)

// restrict returns a provider in which only the named tracer records anything. An empty name restricts nothing.
//
// Libraries trace through the global provider without being asked, and choose what they record: Badger prints the keys
// that it compacts. Filtering their spans would need a rule for each release of each library, so they get none.
func restrict(provider trace.TracerProvider, name string) trace.TracerProvider {
	if name == "" {
		return provider
	}
	return restrictedProvider{TracerProvider: provider, name: name}
}

type restrictedProvider struct {
	trace.TracerProvider
	name string
}

// Tracer implements trace.TracerProvider. Another name's tracer passes the trace context on, so a span that is started
// below one of its spans still has the right parent.
func (p restrictedProvider) Tracer(name string, options ...trace.TracerOption) trace.Tracer {
	if name != p.name {
		return noop.Tracer{}
	}
	return privateTracer{p.TracerProvider.Tracer(name, options...)}
}

// privateTracer gives a span only to the caller that starts it. The context has just the span's IDs, because a library
// could use the span in a context to add attributes and events, or to reach the unrestricted provider.
type privateTracer struct{ trace.Tracer }

// Start implements trace.Tracer.
func (t privateTracer) Start(
	ctx context.Context, name string, options ...trace.SpanStartOption,
) (context.Context, trace.Span) {
	_, span := t.Tracer.Start(ctx, name, options...)
	return trace.ContextWithSpanContext(ctx, span.SpanContext()), span
}
