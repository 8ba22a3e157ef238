package observe

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"strconv"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"kai/node/console"
	"kai/node/flight"
	"kai/node/message"
)

// partSpan exports this replica's part in a request that another node coordinated.
func (t *Tracer) partSpan(ctx context.Context, p *flight.Part) {
	ctx = trace.ContextWithRemoteSpanContext(ctx, p.Remote())
	_, span := otel.Tracer("kai").Start(ctx, "replica."+p.Kind.String(),
		trace.WithSpanKind(trace.SpanKindServer), trace.WithTimestamp(p.Began))
	span.SetAttributes(
		attribute.String("db.system.name", "kai"),
		attribute.String("kai.node.id", string(t.o.Self)),
		attribute.String("kai.status", p.Status.String()),
		attribute.Float64("kai.queue_seconds", float64(p.Timing.Queue)/1e6),
		attribute.Float64("kai.store_seconds", float64(p.Timing.Store)/1e6))
	if p.Kind != message.ReadMany && p.Kind != message.Hints { // these cover several partitions
		span.SetAttributes(attribute.Int("kai.partition", int(p.Partition)))
	}
	if p.Status != message.OK && p.Status != message.Nack && p.Status != message.WrongEpoch { // normal replies
		span.SetStatus(codes.Error, p.Status.String())
	}
	span.End(trace.WithTimestamp(p.Began.Add(p.Took)))
}

// spans exports one request: a root span, a child for each read or write phase, and a grandchild for each message.
func (t *Tracer) spans(ctx context.Context, f *flight.Flight) {
	tracer := otel.Tracer("kai")
	id := trace.TraceID(f.Context[:16])
	if f.Forwarded {
		ctx = trace.ContextWithRemoteSpanContext(ctx, f.Remote())
	} else {
		ctx = flight.Named(ctx, id, binary.LittleEndian.Uint64(f.Context[16:]))
	}
	at := func(d time.Duration) time.Time { return f.Began.Add(d) }
	ctx, root := tracer.Start(ctx, f.Op.String(),
		trace.WithSpanKind(trace.SpanKindServer), trace.WithTimestamp(f.Began))
	if !root.IsRecording() {
		root.End(trace.WithTimestamp(at(f.Took)))
		return
	}
	ctx = flight.Named(ctx, id, 0)
	r := request(f, t.addrs())
	root.SetAttributes(
		attribute.String("db.system.name", "kai"),
		attribute.String("db.operation.name", r.Command),
		attribute.String("kai.outcome", r.Outcome),
		attribute.Int("kai.partition", r.Partition),
		attribute.String("kai.key_hash", r.KeyHash),
		attribute.StringSlice("kai.kept_for", r.Classes),
		attribute.Bool("kai.forwarded", f.Forwarded),
		attribute.Int("kai.batch", f.Batch),
		attribute.String("kai.node.id", string(t.o.Self)))
	if f.Class&flight.Failed != 0 {
		root.SetAttributes(attribute.String("error.type", r.Outcome))
		root.SetStatus(codes.Error, r.Detail)
	}
	for i := 0; i < len(f.Steps); {
		phase, end := phaseOf(f.Steps[i].Kind), i
		from, to := f.Steps[i].Sent, time.Duration(0)
		for ; end < len(f.Steps) && phaseOf(f.Steps[end].Kind) == phase; end++ {
			from = min(from, f.Steps[end].Sent)
			if to = max(to, f.Steps[end].At); f.Steps[end].At == 0 {
				to = f.Took
			}
		}
		inner, span := tracer.Start(ctx, phase, trace.WithTimestamp(at(from)))
		for ; i < end; i++ {
			stepSpan(flight.Named(inner, id, f.Steps[i].Span), tracer, f, i, r.Steps[i])
		}
		span.End(trace.WithTimestamp(at(to)))
	}
	root.End(trace.WithTimestamp(at(f.Took)))
}

// phaseOf names the parent span of a message.
func phaseOf(k message.Kind) string {
	switch k {
	case message.Mutate:
		return "forward"
	case message.Prepare, message.Accept:
		return "quorum.write"
	default:
		return "quorum.read"
	}
}

func stepSpan(ctx context.Context, tracer trace.Tracer, f *flight.Flight, i int, r console.RequestStep) {
	st := &f.Steps[i]
	_, span := tracer.Start(ctx, r.Message,
		trace.WithSpanKind(trace.SpanKindClient), trace.WithTimestamp(f.Began.Add(st.Sent)))
	all := make([]attribute.KeyValue, 0, 10) // set in one call, because the SDK copies on each
	all = append(all, attribute.String("kai.peer.id", r.Node),
		attribute.String("kai.status", cmp.Or(r.Status, "none yet")),
		attribute.Bool("kai.digest", r.Digest),
		attribute.Bool("kai.stale", r.Stale),
		attribute.Float64("kai.queue_seconds", r.Queue),
		attribute.Float64("kai.store_seconds", r.Store))
	if st.At != 0 { // time that the replica does not account for is attributed to the network
		all = append(all, attribute.Float64("kai.network_seconds", max(0, (st.At-st.Sent).Seconds()-r.Queue-r.Store)))
	}
	if r.Ballot != "" {
		all = append(all, attribute.String("kai.ballot", r.Ballot))
	}
	if host, port, err := net.SplitHostPort(r.Addr); err == nil {
		all = append(all, attribute.String("network.peer.address", host))
		if p, err := strconv.Atoi(port); err == nil {
			all = append(all, attribute.Int("network.peer.port", p))
		}
	}
	span.SetAttributes(all...)
	ended := st.At
	switch {
	case st.At == 0: // not an error: a quorum answered without this replica
		ended = f.Took
	case st.Status != message.OK:
		span.SetStatus(codes.Error, fmt.Sprint("answered ", r.Status))
	}
	span.End(trace.WithTimestamp(f.Began.Add(ended)))
}
