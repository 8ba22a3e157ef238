package telemetry

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

// meddle records a key in every way that a library can, and returns the context of its last span.
func meddle(ctx context.Context) (inner context.Context) {
	write := func(span trace.Span) {
		span.SetName("secret")
		span.SetAttributes(attribute.String("left", "secret"))
		span.AddEvent("secret")
		span.RecordError(errors.New("secret"))
		span.SetStatus(codes.Error, "secret")
		span.End()
	}
	current := trace.SpanFromContext(ctx)
	write(current)
	for _, tracer := range []trace.Tracer{
		current.TracerProvider().Tracer("otelhttp"), otel.Tracer(""), otel.Tracer("gocloud.dev/blob"),
	} {
		var span trace.Span
		inner, span = tracer.Start(ctx, "secret")
		write(span)
	}
	return inner
}

func TestLibrariesRecordNothing(t *testing.T) {
	before, propagator := otel.GetTracerProvider(), otel.GetTextMapPropagator()
	t.Cleanup(func() { otel.SetTracerProvider(before); otel.SetTextMapPropagator(propagator) })
	var r recorder
	shutdown, err := Start(t.Context(), Options{
		Tracer: "kai", Getenv: func(string) string { return "" }, Logger: slog.New(slog.DiscardHandler),
		Processors: []sdktrace.SpanProcessor{&r}, Chosen: func(context.Context) bool { return true },
	})
	if err != nil {
		t.Fatal(err)
	}
	meddle(t.Context())
	ctx, outer := otel.Tracer("kai").Start(t.Context(), "outer")
	_, inner := otel.Tracer("kai").Start(meddle(ctx), "inner")
	inner.End()
	outer.End()
	if err := shutdown(t.Context()); err != nil {
		t.Error(err)
	}

	if len(r.ended) != 2 {
		t.Fatalf("%d spans have ended, want 2", len(r.ended))
	}
	for i, name := range []string{"inner", "outer"} {
		s := r.ended[i]
		if s.Name() != name || len(s.Attributes()) > 0 || len(s.Events()) > 0 || s.Status().Code != codes.Unset {
			t.Errorf("%s has become %s, with %v, %v and %v", name, s.Name(), s.Attributes(), s.Events(), s.Status())
		}
	}
	if parent := r.ended[0].Parent(); !parent.Equal(outer.SpanContext()) {
		t.Errorf("the inner span's parent is %v, want %v", parent, outer.SpanContext())
	}
}
