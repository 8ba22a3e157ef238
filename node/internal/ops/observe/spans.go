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

	"kai/node/flight"
	"kai/node/internal/contract/api"
	"kai/node/message"
	"kai/node/ring"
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

// spans exports one request: a root span, a child for each read or write phase, and a grandchild for each message.
func (t *Tracer) spans(ctx context.Context, f *flight.Flight) {
	tracer := otel.Tracer("kai")
	id := trace.TraceID(f.Context[:16])
	if f.Forwarded {
		ctx = trace.ContextWithRemoteSpanContext(ctx, f.Remote())
	} else {
		if f.Parent != [8]byte{} {
			ctx = trace.ContextWithRemoteSpanContext(ctx, f.Remote().WithSpanID(f.Parent))
		}
		ctx = flight.Named(ctx, id, binary.LittleEndian.Uint64(f.Context[16:]))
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
	if f.Class&flight.Failed != 0 {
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
			t.stepSpan(flight.Named(inner, id, f.Steps[i].Span), tracer, f, i, r.Steps[i])
		}
		span.End(trace.WithTimestamp(at(to)))
	}
	t.exemplars.offer(f, t.o.Export.Queue)
	root.End(trace.WithTimestamp(at(f.Took)))
}

// requestAttributes follow OpenTelemetry's conventions for databases where those have a name.
func (t *Tracer) requestAttributes(f *flight.Flight, r *api.Request) []attribute.KeyValue {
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

func (t *Tracer) stepSpan(ctx context.Context, tracer trace.Tracer, f *flight.Flight, i int, r api.RequestStep) {
	st := &f.Steps[i]
	_, span := tracer.Start(ctx, r.Message,
		trace.WithSpanKind(trace.SpanKindClient), trace.WithTimestamp(f.Began.Add(st.Sent)))
	all := make([]attribute.KeyValue, 0, 13) // set in one call, because the SDK copies on each
	all = append(all, attribute.String("kai.peer.id", r.Node),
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
	ended := st.At
	switch {
	case st.At == 0: // not an error: a quorum answered without this replica
		ended = f.Took
	case isError(st.Status):
		all = append(all, attribute.String("error.type", r.Status))
		span.SetStatus(codes.Error, fmt.Sprint("answered ", r.Status))
	}
	span.SetAttributes(all...)
	span.End(trace.WithTimestamp(f.Began.Add(ended)))
}
