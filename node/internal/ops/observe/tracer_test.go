package observe

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/trace"

	"kai/node/console"
	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/internal/wire/peer"
	"kai/node/record"
)

// heldQueue is an exporter's queue whose collector never answers.
type heldQueue struct{ watched []func() }

func (*heldQueue) Wait(ctx context.Context) error          { <-ctx.Done(); return ctx.Err() }
func (q *heldQueue) Watch(_ trace.SpanID, accepted func()) { q.watched = append(q.watched, accepted) }
func (*heldQueue) Dropped() uint64                         { return 0 }

func tracerWith(o TracerOptions) *Tracer {
	o.Slow, o.Links = time.Second, func() []*peer.Client { return nil }
	return NewTracer(o)
}

func newFlight(class flight.Class) *flight.Flight {
	return &flight.Flight{Context: flight.NewContext(), Began: time.Now(), Status: record.Found, Class: class,
		BatchID: flight.NewBatchID(), Batch: 1}
}

func TestSettingsSayWhatIsTraced(t *testing.T) {
	const tail, parents = "; slow (1s), failed, diverged and hinted requests", "; requests with a sampled traceparent"
	all := Export{Sampler: &flight.Sampler{Ratio: 1}}
	for _, c := range []struct {
		o    TracerOptions
		want string
	}{
		{TracerOptions{}, "4 ordinary requests a second" + parents + tail},
		{TracerOptions{Export: all}, "every request (OTEL_TRACES_SAMPLER)" + tail},
		{TracerOptions{Export: all, RatioIsSet: true}, "no ordinary requests (KAI_TRACE_RATIO is 0)" + tail},
		{TracerOptions{Export: all, RatioIsSet: true, Ratio: 0.1},
			"every request (OTEL_TRACES_SAMPLER), thinned to 10% (KAI_TRACE_RATIO)" + tail},
		{TracerOptions{RatioIsSet: true, Ratio: 1},
			"100% of requests, up to 100 a second (KAI_TRACE_RATIO)" + parents + tail},
		{TracerOptions{Export: Export{Sampler: &flight.Sampler{ParentBased: true}, SampledOnly: true}},
			"no ordinary requests unless a traceparent says otherwise (OTEL_TRACES_SAMPLER)"},
	} {
		if got := tracerWith(c.o).Export().Traced; got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
	}
}

func TestRoutineClassesAreLimitedOnlyByDefault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			o     TracerOptions
			class flight.Class
			want  int
		}{
			{TracerOptions{}, flight.Diverged, routineBurst},
			{TracerOptions{}, flight.Slow | flight.Failed, 300},
			{TracerOptions{}, flight.Slow | flight.Sampled, 300},
			{TracerOptions{RatioIsSet: true}, flight.Slow, 300},
		} {
			tracer := tracerWith(c.o)
			for range 300 {
				tracer.recorder.Add(newFlight(c.class), clock.Now(), 0)
			}
			got, limited := len(tracer.queue.take()), int(tracer.limited.Load())
			if got != c.want || got+limited != 300 {
				t.Errorf("%v: %d exported and %d limited, want %d exported", c.class.Names(), got, limited, c.want)
			}
		}
	})
}

func TestDropsAreCountedLoggedAndReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		tracer := tracerWith(TracerOptions{
			Export: Export{Queue: &heldQueue{}}, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- tracer.Run(ctx) }()
		const total = 30_000
		for range total {
			tracer.recorder.Add(newFlight(flight.Sampled), clock.Now(), 0)
			time.Sleep(time.Millisecond)
		}
		room := uint64(ordinaryQueueBytes / recorded{flight: newFlight(0)}.bytes())
		tracer.recorder.Add(newFlight(flight.Failed), clock.Now(), 0) // there is still room for this one
		if e := tracer.Export(); e.RequestsDropped != total-room || e.Problem == "" || e.Fix != fixDropped {
			t.Errorf("want %d drops: %+v", total-room, e)
		}
		time.Sleep(lossMemory)
		if e := tracer.Export(); e.Problem != "" {
			t.Errorf("an old loss is still a problem: %+v", e)
		}
		stop()
		<-done
		if got := tracer.Export().RequestsDropped; got != total+1 || tracer.queue.bytes.Load() != 0 {
			t.Errorf("%d drops after the stop", got)
		}
		// At the first drop, a minute later, and at the stop.
		if strings.Count(log.String(), "traces were lost") != 3 {
			t.Errorf("the log:\n%s", log.String())
		}
	})
}

func TestExemplarsWithoutAnExporterNameRecordedRequests(t *testing.T) {
	tracer, f := tracerWith(TracerOptions{Export: Export{Disabled: true}}), newFlight(flight.Slow)
	tracer.recorder.Add(f, clock.Now(), 0)
	if got := tracer.exemplars.of("get", "ok"); len(got) != 1 || got[0].Labels["trace_id"] != f.Trace() {
		t.Errorf("got %v, want %s", got, f.Trace())
	}
}

func TestExemplarsNameAcceptedClientRequests(t *testing.T) {
	recordSpans(t)
	queue := &heldQueue{}
	tracer := tracerWith(TracerOptions{Export: Export{Queue: queue}})
	forwarded, internal, client := newFlight(flight.Slow), newFlight(flight.Slow), newFlight(flight.Slow)
	forwarded.Forwarded, internal.Internal = true, true
	for _, f := range []*flight.Flight{forwarded, internal, client} {
		tracer.tree(t.Context(), f, false)
	}
	if got := tracer.exemplars.of("get", "ok"); len(got) != 0 || len(queue.watched) != 1 {
		t.Fatalf("before the collector's answer: %v, %d candidates", got, len(queue.watched))
	}
	queue.watched[0]()
	if got := tracer.exemplars.of("get", "ok"); len(got) != 1 || got[0].Labels["trace_id"] != client.Trace() {
		t.Errorf("got %v, want %s", got, client.Trace())
	}
}

func TestSpansFollowTheDatabaseConventions(t *testing.T) {
	spans := recordSpans(t)
	tracer := tracerWith(TracerOptions{Cluster: "shop", ClientAddr: "10.0.0.1:11211"})
	f := newFlight(flight.Failed | flight.Slow)
	f.Status, f.Batch, f.Parent = record.Unavailable, 5, [8]byte{7}
	f.Peer, f.Client = &net.TCPAddr{IP: net.IPv6loopback, Port: 5000}, &net.TCPAddr{IP: net.IPv4(10, 0, 0, 9), Port: 6}
	f.Steps = []flight.Step{{Node: "b", Kind: message.Read}}
	tracer.tree(t.Context(), f, false)
	internal := newFlight(flight.Slow)
	internal.Internal, internal.Op = true, record.Add
	tracer.tree(t.Context(), internal, false)

	all := spans.Ended()
	for i, want := range map[int]string{
		0: "name=read kind=client kai.peer.id=b kai.slow=true kai.failed=true kai.diverged=",
		2: "name=get kind=server parent=0700000000000000 db.system.name=kai db.namespace=shop db.operation.name=get " +
			"db.response.status_code=unavailable error.type=unavailable db.operation.batch.size=5 " +
			"server.address=10.0.0.1 server.port=11211 network.peer.address=::1 network.peer.port=5000 " +
			"client.address=10.0.0.9 kai.slow=true kai.diverged=false kai.internal=false kai.batch=5",
		3: "name=internal.add kind=internal kai.internal=true db.operation.batch.size= error.type= server.address=",
	} {
		s := all[i]
		got := map[string]string{"name": s.Name(), "kind": s.SpanKind().String(),
			"parent": s.Parent().SpanID().String()}
		for _, a := range s.Attributes() {
			got[string(a.Key)] = a.Value.String()
		}
		for pair := range strings.FieldsSeq(want) {
			if key, value, _ := strings.Cut(pair, "="); got[key] != value {
				t.Errorf("%s: %s is %q, want %q", s.Name(), key, got[key], value)
			}
		}
	}
}

// queryLink passes queries to a service. Without one, it answers as an earlier release does.
type queryLink struct{ to *query.Service }

func (l queryLink) Send(call *message.Call) {
	if l.to == nil {
		call.Reply.Status = message.Unsupported
		call.Completion.Done(call)
		return
	}
	l.to.Serve(call)
}
func (queryLink) Flush()        {}
func (queryLink) Healthy() bool { return true }

// tracedCluster has n nodes that answer, and those in others. The gatherer is that of the first node.
func tracedCluster(n int, others ...ring.NodeInfo) (first *RequestGatherer, tracers []*Tracer) {
	view, services := &ring.View{Nodes: others}, map[ring.NodeID]*query.Service{}
	for i := range n {
		id := ring.NodeID(fmt.Sprint("node-", i))
		view.Nodes = append(view.Nodes, ring.NodeInfo{Node: ring.Node{ID: id}, Alive: true})
		services[id] = query.New(query.Options{
			Self: id, Peers: func(id ring.NodeID) quorum.Replica { return queryLink{services[id]} }})
		tracers = append(tracers, tracerWith(TracerOptions{Self: id, Export: Export{Disabled: true}}))
		if g := NewRequestGatherer(tracers[i], services[id], func() *ring.View { return view }); i == 0 {
			first = g
		}
	}
	return first, tracers
}

func TestClusterRequestsAreGroupedAndJoined(t *testing.T) {
	g, tracers := tracedCluster(2, ring.NodeInfo{Node: ring.Node{ID: "dead"}},
		ring.NodeInfo{Node: ring.Node{ID: "left"}, Left: true}, ring.NodeInfo{Node: ring.Node{ID: "old"}, Alive: true})
	batch := flight.NewBatchID()
	for i := range uint32(50) {
		sent, ran := newFlight(flight.Slow), newFlight(flight.Hinted)
		sent.Steps = []flight.Step{{Node: "node-1", Kind: message.Mutate, Span: flight.SpanIn(batch, i)}}
		sent.BatchID, sent.Batch = batch, 60
		ran.Context, ran.Forwarded, ran.BatchID, ran.Batch = sent.From(sent.Steps[0].Span), true, batch, 0
		tracers[0].recorder.Add(sent, clock.Now(), 0)
		tracers[1].recorder.Add(ran, clock.Now(), 0)
	}
	internal := newFlight(flight.Slow)
	internal.Internal = true
	tracers[1].recorder.Add(newFlight(flight.Failed), clock.Now()+time.Second, 0)
	tracers[0].recorder.Add(internal, clock.Now(), 0)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	all, err := g.ClusterRequests(ctx, console.RequestFilter{Limit: 9})
	if err != nil || len(all.Batches) != 2 || len(all.Internal) != 1 || all.Answered != 2 || all.Truncated {
		t.Fatalf("%+v, %v", all, err)
	}
	if m := all.Missing; len(m) != 2 || m[0].Node != "dead" || m[1].Node != "old" {
		t.Errorf("missing: %+v", m)
	}
	b := all.Batches[1]
	if b.Node != "node-0" || b.Size != 60 || b.Recorded != 50 || len(b.Requests) != 3 ||
		fmt.Sprint(b.Classes) != "[hinted slow]" || b.Requests[0].Steps[0].Remote.Node != "node-1" {
		t.Errorf("%+v", b)
	}
	all, _ = g.ClusterRequests(ctx, console.RequestFilter{Classes: []string{"hinted"}, Node: "node-1", Limit: 9})
	if len(all.Batches) != 1 || !all.Batches[0].Requests[0].Forwarded || all.Answered != 1 || len(all.Missing) != 0 {
		t.Errorf("hinted on node-1: %+v", all)
	}
	for _, bad := range []console.RequestFilter{{Node: "nobody"}, {Classes: []string{"fast"}}} {
		if _, err := g.ClusterRequests(ctx, bad); err == nil {
			t.Errorf("%+v was accepted", bad)
		}
	}
	if own, _ := tracers[0].Requests("slow", 9); len(own) != 2 || own[0].BatchRecorded != 50 || !own[1].Internal {
		t.Errorf("one node's list: %+v", own)
	}
}

func TestClusterRequestsOf256Nodes(t *testing.T) {
	g, tracers := tracedCluster(256)
	for _, tracer := range tracers {
		for range 10 {
			f := newFlight(flight.Failed)
			f.Steps = make([]flight.Step, quorum.MaxSteps)
			tracer.recorder.Add(f, clock.Now(), 0)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	all, err := g.ClusterRequests(ctx, console.RequestFilter{Limit: 50})
	if err != nil || all.Answered != 256 || len(all.Batches) != 50 || !all.Truncated {
		t.Fatalf("%d nodes, %d batches, truncated %t, %v", all.Answered, len(all.Batches), all.Truncated, err)
	}
	a, _ := tracers[0].answer(ctx, requestsQuestion{Limit: 50, Bytes: minRequestsBytes})
	if text, _ := json.Marshal(a); len(text) > minRequestsBytes+100 || len(a.Batches) == 0 {
		t.Errorf("one node sends %d batches in %d bytes", len(a.Batches), len(text))
	}
}
