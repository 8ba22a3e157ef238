package observe

import (
	"context"
	"sync/atomic"
	"time"

	"kai/node/flight"
	"kai/node/message"
	"kai/node/peer"
	"kai/node/ring"
)

// exportQueueLength bounds the recorded requests that wait for export. Each has at most quorum.MaxSteps steps and
// holds no key or value.
const exportQueueLength = 1024

// TracerOptions configures a Tracer.
type TracerOptions struct {
	Self     ring.NodeID
	PeerAddr string
	Links    func() []*peer.Client
	// Slow is the latency from which a request is recorded. Zero turns all recording off.
	Slow time.Duration
	// Ratio is the fraction of ordinary requests to record.
	Ratio float64
}

// Tracer owns the flight recorder and turns recorded requests into spans, off the request path.
type Tracer struct {
	o        TracerOptions
	recorder *flight.Recorder
	queue    chan recorded
	dropped  atomic.Uint64
}

// recorded is either a request of this node or its part in another node's request.
type recorded struct {
	flight *flight.Flight
	part   *flight.Part
}

// NewTracer returns a Tracer; it exports nothing until Run.
func NewTracer(o TracerOptions) *Tracer {
	t := &Tracer{o: o, queue: make(chan recorded, exportQueueLength)}
	if o.Slow > 0 {
		t.recorder = flight.New(flight.Options{
			Slow: o.Slow, Ratio: o.Ratio,
			Export:     func(f *flight.Flight) { t.enqueue(recorded{flight: f}) },
			ExportPart: func(p flight.Part) { t.enqueue(recorded{part: &p}) },
		})
	}
	return t
}

// Recorder returns the flight recorder, or nil if recording is off.
func (t *Tracer) Recorder() *flight.Recorder { return t.recorder }

// Run passes spans to the global tracer provider until ctx ends.
func (t *Tracer) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case r := <-t.queue:
			if r.part != nil {
				t.partSpan(ctx, r.part)
			} else {
				t.spans(ctx, r.flight)
			}
		}
	}
}

func (t *Tracer) enqueue(r recorded) {
	select {
	case t.queue <- r:
	default:
		t.dropped.Add(1)
	}
}

// Served records a sampled message that this node has answered.
func (t *Tracer) Served(call *message.Call, took time.Duration) {
	if call.Kind == message.Mutate {
		return // the coordinator records a forwarded mutation as a request of its own
	}
	t.recorder.AddPart(flight.Part{
		Context: call.Trace, Kind: call.Kind, Partition: call.Partition, Began: time.Now().Add(-took), Took: took,
		Timing: call.Reply.Timing, Status: call.Reply.Status,
	})
}

// addrs returns the peer address of every node, including this one.
func (t *Tracer) addrs() map[ring.NodeID]string {
	addrs := map[ring.NodeID]string{t.o.Self: t.o.PeerAddr}
	for _, link := range t.o.Links() {
		addrs[link.Node()] = link.Addr()
	}
	return addrs
}
