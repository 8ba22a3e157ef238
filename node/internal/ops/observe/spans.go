package observe

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/internal/wire/tracing"
)

// partSpan exports this replica's part in a request that another node coordinated.
func (t *Tracer) partSpan(ctx context.Context, p *flight.Part) {
	ctx = trace.ContextWithRemoteSpanContext(ctx, p.Remote())
	_, span := otel.Tracer("kai").Start(ctx, "replica."+p.Kind.String(),
		trace.WithSpanKind(trace.SpanKindServer), trace.WithTimestamp(p.Began))
	all := append(make([]attribute.KeyValue, 0, 10),
		attribute.String("db.system.name", "kai"),
		attribute.String("db.namespace", t.o.Cluster),
		attribute.String("kai.node.id", string(t.o.Self)),
		attribute.String("kai.status", p.Status.String()),
		attribute.Float64("kai.queue_seconds", float64(p.Timing.Queue)/1e6),
		attribute.Float64("kai.store_seconds", float64(p.Timing.Store)/1e6))
	all = t.nameAttribute(all, "kai.node.name", t.o.Self)
	if p.Kind != message.ReadMany && p.Kind != message.Hints { // these cover several partitions
		all = append(all, attribute.Int("kai.partition", int(p.Partition)))
	}
	if p.MarkedInternal() {
		all = append(all, attribute.Bool("kai.internal", true))
	}
	if isError(p.Status) {
		all = append(all, attribute.String("error.type", p.Status.String()))
		span.SetStatus(codes.Error, p.Status.String())
	}
	span.SetAttributes(all...)
	span.End(trace.WithTimestamp(p.Began.Add(p.Took)))
}

// isError is false for the replies that are part of the protocol: an outbid ballot and a changed configuration.
func isError(s message.Status) bool {
	return s != message.OK && s != message.Nack && s != message.WrongEpoch
}

// parentOf returns the span above a request's, which is invalid if there is none, and whether somebody exports it.
func parentOf(f *flight.Flight, unclaimed bool) (parent trace.SpanContext, exported bool) {
	if f.Forwarded {
		return f.Remote(), !unclaimed
	}
	return f.Remote().WithSpanID(f.Parent), f.Context[24]&tracing.UnsampledParent == 0
}

// tree exports one request: its span, a child for each read or write phase, and a grandchild for each message. The
// request's span is a root unless its parent is exported too.
func (t *Tracer) tree(ctx context.Context, f *flight.Flight, unclaimed bool) {
	tracer := otel.Tracer("kai")
	id, own := trace.TraceID(f.Context[:16]), binary.LittleEndian.Uint64(f.Context[16:])
	if f.Forwarded { // the context names the origin's span
		own = flight.Span()
	}
	ctx = flight.Named(ctx, id, own)
	parent, exported := parentOf(f, unclaimed)
	if parent.IsValid() && exported {
		ctx = trace.ContextWithRemoteSpanContext(ctx, parent)
	}
	name, kind := f.Op.String(), trace.SpanKindServer
	if f.Internal {
		if name = "internal." + name; !f.Forwarded {
			kind = trace.SpanKindInternal
		}
	}
	at := func(d time.Duration) time.Time { return f.Began.Add(d) }
	ctx, root := tracer.Start(ctx, name, trace.WithSpanKind(kind), trace.WithTimestamp(f.Began))
	if !root.IsRecording() {
		root.End(trace.WithTimestamp(at(f.Took)))
		return
	}
	ctx = flight.Named(ctx, id, 0)
	if time.Since(t.peersAge) > time.Second {
		t.peers, t.peersAge = t.addrs(), time.Now()
	}
	r := request(f, t.peers)
	root.SetAttributes(t.requestAttributes(f, &r)...)
	if parent.IsValid() && !exported { // not a link, because Jaeger takes a link within the trace for a parent
		root.SetAttributes(attribute.String("kai.parent.id", parent.SpanID().String()))
	}
	if f.Class&flight.Failed != 0 {
		root.SetStatus(codes.Error, r.Detail)
	}
	for i := 0; i < len(f.Steps); {
		phase, end := phaseOf(f.Steps[i].Kind), i
		from, to := f.Steps[i].Sent, time.Duration(0)
		for ; end < len(f.Steps) && phaseOf(f.Steps[end].Kind) == phase; end++ {
			from = min(from, f.Steps[end].Sent)
			to = max(to, awaitedUntil(f.Steps, end))
		}
		inner, span := tracer.Start(ctx, phase, trace.WithTimestamp(at(from)))
		for ; i < end; i++ {
			t.stepSpan(flight.Named(inner, id, f.Steps[i].Span), tracer, f, i, r.Steps[i])
		}
		span.End(trace.WithTimestamp(at(to)))
	}
	t.exemplars.offer(f, t.o.Export.Queue)
	root.End(trace.WithTimestamp(at(f.Took)))
}

// requestAttributes follow OpenTelemetry's conventions for databases where those have a name.
func (t *Tracer) requestAttributes(f *flight.Flight, r *console.Request) []attribute.KeyValue {
	all := append(make([]attribute.KeyValue, 0, 30),
		attribute.String("db.system.name", "kai"),
		attribute.String("db.namespace", t.o.Cluster),
		attribute.String("db.operation.name", r.Command),
		attribute.String("db.response.status_code", r.Outcome),
		attribute.String("kai.outcome", r.Outcome),
		attribute.Int("kai.partition", r.Partition),
		attribute.String("kai.key_hash", r.KeyHash),
		attribute.StringSlice("kai.kept_for", r.Classes),
		attribute.Bool("kai.forwarded", f.Forwarded),
		attribute.Int("kai.batch", f.Batch),
		attribute.String("kai.batch.id", r.BatchID),
		attribute.String("kai.node.id", string(t.o.Self)))
	all = t.nameAttribute(all, "kai.node.name", t.o.Self)
	labels := searchLabels(f)
	all = append(all, labels[:]...)
	if f.Nearest {
		all = append(all, attribute.Bool("kai.nearest", true))
	}
	if f.Batch > 1 {
		all = append(all, attribute.Int("db.operation.batch.size", f.Batch))
	}
	if f.Class&flight.Failed != 0 {
		all = append(all, attribute.String("error.type", r.Outcome))
	}
	if f.Forwarded {
		return addressAttributes(all, "server", t.o.PeerAddr)
	}
	if !f.Internal {
		all = append(all, t.server...)
	}
	if f.Peer != nil {
		all = addressAttributes(all, "network.peer", f.Peer.String())
	}
	return addressAttributes(all, "client", r.Client)
}

// searchLabels are scalars, because backends such as Jaeger cannot search inside the list kai.kept_for.
func searchLabels(f *flight.Flight) [5]attribute.KeyValue {
	return [...]attribute.KeyValue{
		attribute.Bool("kai.slow", f.Class&flight.Slow != 0),
		attribute.Bool("kai.failed", f.Class&flight.Failed != 0),
		attribute.Bool("kai.diverged", f.Class&flight.Diverged != 0),
		attribute.Bool("kai.hinted", f.Class&flight.Hinted != 0),
		attribute.Bool("kai.internal", f.Internal),
	}
}

// nameAttribute appends the name of a node that has one.
func (t *Tracer) nameAttribute(to []attribute.KeyValue, key string, id ring.NodeID) []attribute.KeyValue {
	if t.o.NameOf != nil {
		if name := t.o.NameOf(id); name != "" {
			return append(to, attribute.String(key, name))
		}
	}
	return to
}

// addressAttributes appends PREFIX.address and PREFIX.port, if addr has a host and a port.
func addressAttributes(to []attribute.KeyValue, prefix, addr string) []attribute.KeyValue {
	if addr == "" {
		return to
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return to
	}
	to = append(to, attribute.String(prefix+".address", host))
	if p, err := strconv.Atoi(port); err == nil {
		to = append(to, attribute.Int(prefix+".port", p))
	}
	return to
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

// awaitedUntil returns when a request stopped waiting for its message i, which is where that message's span ends.
//
// A message that was given up at a timeout has that as its answer. One without an answer was either replaced, by a
// hedge or a takeover that went to a further node, or the quorum never needed it.
func awaitedUntil(steps []flight.Step, i int) time.Duration {
	st := &steps[i]
	if st.At != 0 {
		return max(st.At, st.Sent)
	}
	until := st.Sent
	if st.Kind != message.Read && st.Kind != message.Mutate { // these go to all members at once
		return until
	}
	for _, next := range steps {
		askedBefore := func(s flight.Step) bool { return s.Node == next.Node && s.Sent <= st.Sent }
		if next.Sent > st.Sent && (until == st.Sent || next.Sent < until) && !slices.ContainsFunc(steps, askedBefore) {
			until = next.Sent
		}
	}
	return until
}

// peerService names the receiver of a message. Jaeger and Grafana print this attribute in the row of a client span.
func (t *Tracer) peerService(id ring.NodeID) attribute.KeyValue {
	var name string
	if t.o.NameOf != nil {
		name = t.o.NameOf(id)
	}
	return attribute.String("peer.service", cmp.Or(name, string(id)))
}

// stepSpan exports message i of a request.
func (t *Tracer) stepSpan(ctx context.Context, tracer trace.Tracer, f *flight.Flight, i int, r console.RequestStep) {
	st := &f.Steps[i]
	until, receiver := awaitedUntil(f.Steps, i), t.peerService(st.Node)
	awaited := st.At != 0 || until > st.Sent
	client := trace.WithSpanKind(trace.SpanKindClient)
	start, end := trace.WithTimestamp(f.Began.Add(st.Sent)), trace.WithTimestamp(f.Began.Add(until))
	ctx, span := tracer.Start(ctx, r.Message, client, start)
	all := make([]attribute.KeyValue, 0, 18) // set in one call, because the SDK copies on each
	all = append(all, attribute.String("kai.peer.id", r.Node), receiver, attribute.Bool("kai.awaited", awaited),
		attribute.String("kai.status", cmp.Or(r.Status, "none yet")),
		attribute.Bool("kai.digest", r.Digest),
		attribute.Bool("kai.stale", r.Stale),
		attribute.Float64("kai.queue_seconds", r.Queue),
		attribute.Float64("kai.store_seconds", r.Store))
	all = t.nameAttribute(all, "kai.peer.name", st.Node)
	if st.At != 0 { // time that the replica does not account for is attributed to the network
		all = append(all, attribute.Float64("kai.network_seconds", max(0, (st.At-st.Sent).Seconds()-r.Queue-r.Store)))
	}
	if r.Ballot != "" {
		all = append(all, attribute.String("kai.ballot", r.Ballot))
	}
	all = addressAttributes(all, "network.peer", r.Addr)
	for _, label := range searchLabels(f) { // a search by replica and class must match a single span
		if label.Value.AsBool() {
			all = append(all, label)
		}
	}
	code, description := codes.Unset, ""
	switch {
	case st.At != 0 && isError(st.Status):
		all = append(all, attribute.String("error.type", r.Status))
		code, description = codes.Error, fmt.Sprint("answered ", r.Status)
	case st.At == 0 && awaited && (f.Class&flight.Failed != 0 || until-st.Sent >= t.o.Slow):
		all = append(all, attribute.String("error.type", message.TimedOut.String()))
		code, description = codes.Error, "did not answer"
	}
	span.SetAttributes(all...)
	span.SetStatus(code, description)
	span.End(end)

	// A row shows peer.service only if its span has no children. So a message below which the receiver may add a span
	// gets a childless twin.
	if st.Span != 0 && st.Node != t.o.Self && st.Status != message.Unreachable {
		name := "awaited"
		if !awaited {
			name = "not awaited"
		}
		_, twin := tracer.Start(flight.Named(ctx, trace.TraceID(f.Context[:16]), 0), name, client, start)
		twin.SetAttributes(receiver)
		twin.SetStatus(code, description)
		twin.End(end)
	}
}
