package telemetry

import (
	"context"
	"strings"
	"testing"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
)

// variables looks up NAME=value words, without the prefix OTEL_. An endpoint is set unless they say otherwise.
func variables(words string) func(string) string {
	all := map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": "http://c"}
	for word := range strings.FieldsSeq(words) {
		name, value, _ := strings.Cut(word, "=")
		all["OTEL_"+name] = value
	}
	return func(name string) string { return all[name] }
}

func TestTracingOf(t *testing.T) {
	const to, ratio = "http://c", "TRACES_SAMPLER=traceidratio TRACES_SAMPLER_ARG="
	for words, want := range map[string]Tracing{
		"":                             {Destination: to},
		"SDK_DISABLED=TRUE":            {},
		"TRACES_EXPORTER=None":         {},
		"EXPORTER_OTLP_ENDPOINT=":      {},
		"TRACES_SAMPLER=jaeger_remote": {Destination: to},
		"TRACES_SAMPLER=Always_On":     {Destination: to, Sampler: "always_on", Ratio: 1},
		"TRACES_SAMPLER=always_off":    {Destination: to, Sampler: "always_off", Off: true},
		ratio + "0.25":                 {Destination: to, Sampler: "traceidratio", Ratio: 0.25},
		ratio + "25%":                  {Destination: to, Sampler: "traceidratio", Ratio: 1},
		ratio:                          {Destination: to, Sampler: "traceidratio", Ratio: 1},
		"PROPAGATORS=baggage":          {Destination: to, IgnoreParents: true},
		"PROPAGATORS=b3":               {Destination: to},

		"TRACES_SAMPLER=parentbased_always_off": {
			Destination: to, Sampler: "parentbased_always_off", Off: true, ParentBased: true},
		"EXPORTER_OTLP_TRACES_ENDPOINT=https://me:secret@d:1/secret?key=secret": {Destination: "https://d:1"},
		"EXPORTER_OTLP_ENDPOINT= TRACES_EXPORTER=otlp EXPORTER_OTLP_PROTOCOL=GRPC": {
			Destination: "http://localhost:4317"},
	} {
		if got := TracingOf(variables(words)); got != want {
			t.Errorf("%s: got %+v, want %+v", words, got, want)
		}
	}
}

func TestEffectiveIgnoresInvalidValues(t *testing.T) {
	getenv := Effective(variables("BSP_SCHEDULE_DELAY=5s BSP_MAX_QUEUE_SIZE=9 EXPORTER_OTLP_COMPRESSION=GZip " +
		"EXPORTER_OTLP_PROTOCOL=thrift TRACES_EXPORTER=zipkin,OTLP EXPORTER_OTLP_HEADERS=Token"))
	for name, want := range map[string]string{"BSP_SCHEDULE_DELAY": "", "BSP_MAX_QUEUE_SIZE": "9",
		"EXPORTER_OTLP_COMPRESSION": "gzip", "EXPORTER_OTLP_PROTOCOL": "", "TRACES_EXPORTER": "otlp",
		"EXPORTER_OTLP_HEADERS": "Token",
	} {
		if got := getenv("OTEL_" + name); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
}

func TestSamplerAppliesToAllButChosenSpans(t *testing.T) {
	type key struct{}
	var r recorder
	shutdown := startIn(t, map[string]string{"OTEL_TRACES_SAMPLER": "traceidratio", "OTEL_TRACES_SAMPLER_ARG": "0"},
		Options{Processors: []sdktrace.SpanProcessor{&r},
			Chosen: func(ctx context.Context) bool { return ctx.Value(key{}) != nil }})
	endSpan(t.Context())
	endSpan(context.WithValue(t.Context(), key{}, true))
	if err := shutdown(t.Context()); err != nil || len(r.ended) != 1 {
		t.Errorf("%d spans, %v", len(r.ended), err)
	}
}
