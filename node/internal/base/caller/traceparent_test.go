package caller

import (
	"testing"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
)

const ids = "-0123456789abcdef0123456789abcdef-00000000000000aa-"

var traceparents = map[string]bool{
	"00" + ids + "01": true, "00" + ids + "00": true, "00" + ids + "03": true, "01" + ids + "01-more": true,
	"00" + ids + "01-more": false, "01" + ids + "01more": false, "ff" + ids + "01": false, "00" + ids + "1": false,
	"00" + ids + "0x": false, "": false, "/path/hint": false,
	"00-0123456789ABCDEF0123456789abcdef-00000000000000aa-01": false,
	"00-00000000000000000000000000000000-00000000000000aa-01": false,
	"00-0123456789abcdef0123456789abcdef-0000000000000000-01": false,
	"00_0123456789abcdef0123456789abcdef_00000000000000aa_01": false,
}

func TestParseTraceparent(t *testing.T) {
	for text, valid := range traceparents {
		p, ok := ParseTraceparent([]byte(text))
		if ok != valid {
			t.Errorf("%q: valid is %t", text, ok)
		}
		if !ok {
			continue
		}
		carrier := propagation.MapCarrier{"traceparent": text}
		want := trace.SpanContextFromContext(propagation.TraceContext{}.Extract(t.Context(), carrier))
		if p != (Parent{want.TraceID(), want.SpanID(), want.IsSampled()}) {
			t.Errorf("%q: got %+v, but OpenTelemetry reads %+v", text, p, want)
		}
	}
	text := []byte("00" + ids + "01")
	if n := testing.AllocsPerRun(10, func() { ParseTraceparent(text) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
