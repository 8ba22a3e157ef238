package observe

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

var (
	errUnknownClass = errors.New("class must be slow, failed, diverged, hinted or sampled")
	errNotRecording = errors.New("this node records no requests because KAI_TRACE_SLOW is 0; set it to a duration")
)

// Requests implements web.Tracer. A batch is represented by the request that waited longest. Internal requests
// follow those of clients.
func (t *Tracer) Requests(class string, limit int) ([]console.Request, error) {
	c, ok := flight.ClassOf(class)
	if !ok {
		return nil, errUnknownClass
	}
	if t.recorder == nil {
		return nil, errNotRecording
	}
	batches := t.recorder.Batches(c, false, limit)
	batches = append(batches, t.recorder.Batches(c, true, limit-len(batches))...)
	addrs := t.addrs()
	var all []console.Request
	for _, b := range batches {
		r := request(b.Examples[0], addrs)
		r.Node, r.BatchRecorded = string(t.o.Self), b.Recorded
		all = append(all, r)
	}
	return all, nil
}

func request(f *flight.Flight, addrs map[ring.NodeID]string) console.Request {
	r := console.Request{
		TraceID: f.Trace(), Began: f.Began.UTC(), Took: f.Took.Seconds(), Command: f.Op.String(),
		Outcome: f.Status.String(), Detail: f.Detail,
		Classes: f.Class.Names(), Partition: int(f.Partition), KeyHash: fmt.Sprintf("%016x", f.Key),
		Batch: f.Batch, Forwarded: f.Forwarded, Steps: make([]console.RequestStep, 0, len(f.Steps)),
		Internal: f.Internal, Nearest: f.Nearest, BatchID: spanID(f.BatchID >> 24)[:10],
	}
	if addr := cmp.Or(f.Client, f.Peer); addr != nil {
		r.Client = addr.String()
	}
	if f.Forwarded {
		r.ParentSpanID = hex.EncodeToString(f.Context[16:24])
	} else if f.Parent != [8]byte{} {
		r.ParentSpanID = hex.EncodeToString(f.Parent[:])
	}
	var newest record.Ballot
	reportsState := func(st flight.Step) bool {
		return st.Status == message.OK && (st.Kind == message.Read || st.Kind == message.Prepare)
	}
	for _, st := range f.Steps {
		if reportsState(st) && newest.Less(st.Ballot) {
			newest = st.Ballot
		}
	}
	for _, st := range f.Steps {
		step := console.RequestStep{Node: string(st.Node), Addr: addrs[st.Node], Message: st.Kind.String(),
			Sent: st.Sent.Seconds(), Digest: st.Digest,
			Queue: float64(st.Timing.Queue) / 1e6, Store: float64(st.Timing.Store) / 1e6}
		if st.At != 0 {
			at := st.At.Seconds()
			step.Answered, step.Status, step.Stale = &at, st.Status.String(), reportsState(st) && st.Ballot.Less(newest)
		}
		if st.Span != 0 {
			step.SpanID = spanID(st.Span)
		}
		if !st.Ballot.IsZero() {
			step.Ballot = fmt.Sprintf("%d.%016x", st.Ballot.Epoch, uint64(st.Ballot.Stamp))
		}
		r.Steps = append(r.Steps, step)
	}
	return r
}

// spanID formats an ID as trace backends show it.
func spanID(id uint64) string { return hex.EncodeToString(binary.LittleEndian.AppendUint64(nil, id)) }
