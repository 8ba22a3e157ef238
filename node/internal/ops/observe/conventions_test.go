package observe

import (
	"testing"

	"go.opentelemetry.io/otel/codes"

	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

func TestBothEndsOfAMessageAgreeOnErrors(t *testing.T) {
	for status, want := range map[message.Status]codes.Code{
		message.OK: codes.Unset, message.Nack: codes.Unset, message.WrongEpoch: codes.Unset, message.Busy: codes.Error,
	} {
		spans, tracer := recordSpans(t), newTestTracer(0)
		f := &flight.Flight{Context: flight.NewContext(), Op: record.Set, Status: record.Stored,
			Steps: []flight.Step{{Node: "b", Kind: message.Accept, Answer: flight.Answer{At: 1, Status: status}}}}
		tracer.tree(t.Context(), f, false)
		tracer.partSpan(t.Context(), &flight.Part{Context: f.Context, Kind: message.Accept, Status: status})
		all := spans.Ended()
		if caller, replica := all[0].Status().Code, all[len(all)-1].Status().Code; caller != want || replica != want {
			t.Errorf("%v is %v at the caller and %v at the replica, want %v", status, caller, replica, want)
		}
	}
}
