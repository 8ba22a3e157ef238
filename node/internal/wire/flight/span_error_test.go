package flight

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"
	"testing"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"kai/node/record"
)

// Badger's errors quote the key that it was looking up.
func TestWorkRecordsNoErrorText(t *testing.T) {
	defer otel.SetTracerProvider(otel.GetTracerProvider())
	for want, cause := range map[string]error{
		"repair failed":                               errors.New("secret"),
		"repair failed: " + syscall.EIO.Error():       &fs.PathError{Op: "read", Path: "secret", Err: syscall.EIO},
		"repair failed: " + record.ErrCorrupt.Error(): record.ErrCorrupt,
		"repair failed: context deadline exceeded":    context.DeadlineExceeded,
	} {
		recorder := tracetest.NewSpanRecorder()
		otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder)))
		_, end := Work(t.Context(), "repair", "", nil)
		end(fmt.Errorf("get key %q: %w", "secret", cause))
		span := recorder.Ended()[0]
		if status := span.Status(); status.Code != codes.Error || status.Description != want {
			t.Errorf("the status is %v, want the error %q", status, want)
		}
		if events := fmt.Sprint(span.Events()); strings.Contains(events, "secret") || !strings.Contains(events, want) {
			t.Errorf("the events are %s, want only %q", events, want)
		}
	}
}
