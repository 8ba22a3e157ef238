package observe

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
)

func attributeOf(s sdktrace.ReadOnlySpan, key string) string {
	for _, a := range s.Attributes() {
		if string(a.Key) == key {
			return a.Value.String()
		}
	}
	return ""
}

func TestRowsOfMessages(t *testing.T) {
	const ms, none, ok = time.Millisecond, message.Status(0), message.OK
	step := func(node ring.NodeID, kind message.Kind, sent, at time.Duration, status message.Status) flight.Step {
		return flight.Step{Node: node, Kind: kind, Sent: sent, Answer: flight.Answer{At: at, Status: status}}
	}
	told := func(st flight.Step) flight.Step { st.Span = flight.Span(); return st }
	read, accept, mutate := message.Read, message.Accept, message.Mutate
	for name, c := range map[string]struct {
		class flight.Class
		steps []flight.Step
		want  string
	}{
		"the quorum does not need a replica": {flight.Slow,
			[]flight.Step{step("a", accept, 0, ms, ok), step("b", accept, 0, 2000*ms, ok),
				step("c", accept, 0, 0, none)},
			"A accept 1ms, B accept 2s, c accept 0s"},
		"a hedge replaces a replica soon": {flight.Diverged,
			[]flight.Step{step("b", read, 0, 0, none), step("c", read, 5*ms, 6*ms, ok)},
			"B read 5ms, c read 1ms"},
		"a hedge is not needed": {flight.Slow,
			[]flight.Step{step("b", read, 0, 2000*ms, ok), step("c", read, 5*ms, 0, none)},
			"B read 2s, c read 0s"},
		"a second round asks the same replicas": {flight.Diverged,
			[]flight.Step{step("b", read, 0, ms, ok), step("c", read, 0, 0, none), step("b", accept, ms, 2*ms, ok)},
			"B read 1ms, c read 0s, B accept 1ms"},
		"a takeover ends a long wait": {flight.Slow,
			[]flight.Step{step("b", mutate, 0, 0, none), step("c", mutate, 1500*ms, 1501*ms, ok)},
			"B mutate 1.5s error, c mutate 1ms"},
		"a replica hangs and another is dead": {flight.Failed,
			[]flight.Step{step("b", read, 0, 2000*ms, message.TimedOut),
				told(step("c", read, 0, ms, message.Unreachable))},
			"B read 2s error, c read 1ms error"},
		"remote spans may follow": {flight.Sampled,
			[]flight.Step{told(step("a", accept, 0, ms, ok)), told(step("b", accept, 0, 2*ms, message.Busy)),
				told(step("c", accept, 0, 0, none))},
			"A accept 1ms, B accept 2ms error, B awaited 2ms error, c accept 0s, c not awaited 0s"},
	} {
		spans := recordSpans(t)
		names := map[ring.NodeID]string{"a": "A", "b": "B"} // c has no name, so its ID stands in
		tracer := tracerWith(TracerOptions{Self: "a", NameOf: func(id ring.NodeID) string { return names[id] }})
		f := newFlight(c.class)
		f.Steps, f.Took = c.steps, 2*time.Second
		tracer.tree(t.Context(), f, false)
		var rows []string
		var ids []trace.SpanID
		for _, s := range spans.Ended() {
			if slices.Contains(ids, s.SpanContext().SpanID()) {
				t.Errorf("%s: %s repeats a span ID", name, s.Name())
			}
			ids = append(ids, s.SpanContext().SpanID())
			if s.SpanKind() != trace.SpanKindClient {
				continue
			}
			row := fmt.Sprint(attributeOf(s, "peer.service"), " ", s.Name(), " ", s.EndTime().Sub(s.StartTime()))
			if s.Status().Code == codes.Error {
				row += " error"
			}
			rows = append(rows, row)
		}
		if got := strings.Join(rows, ", "); got != c.want {
			t.Errorf("%s:\ngot  %s\nwant %s", name, got, c.want)
		}
	}
}
