// Package tracing holds the conventions by which every exported trace has a root. The recorder, the exporter and the
// commands share them.
package tracing

// UnsampledParent is a flag in the last byte of a flight.Context. The application has not sampled the span that it
// named as the request's parent, so it will not export that span.
const UnsampledParent = 0x40

// NoParent is the parent ID in a traceparent whose sender exports no span, and only wants its requests in one trace.
var NoParent = [8]byte{'n', 'o', 'p', 'a', 'r', 'e', 'n', 't'}
