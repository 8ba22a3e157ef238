package observe

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/wire/flight"
)

const (
	requestsTopic = "requests"
	// requestsBytes bounds the answers of all nodes together, up to the 256 nodes at which each gets minRequestsBytes.
	requestsBytes    = 4 << 20
	minRequestsBytes = 16 << 10
	// maxRequestsBytes leaves room for the rest of a query's answer.
	maxRequestsBytes = query.MaxAnswer - 4<<10
)

type requestsQuestion struct {
	Classes []string `json:"classes"`
	Limit   int      `json:"limit"`
	Bytes   int      `json:"bytes"`
}

type requestsAnswer struct {
	Batches   []console.RequestBatch `json:"batches"`
	Internal  []console.RequestBatch `json:"internal"`
	Truncated bool                   `json:"truncated"`
}

// RequestGatherer collects the recorded requests of all nodes.
type RequestGatherer struct {
	queries *query.Service
	view    func() *ring.View
	self    ring.NodeID
}

// NewRequestGatherer also makes t answer other nodes.
func NewRequestGatherer(t *Tracer, queries *query.Service, view func() *ring.View) *RequestGatherer {
	query.Handle(queries, requestsTopic, t.answer)
	return &RequestGatherer{queries, view, t.o.Self}
}

// ClusterRequests implements web.ClusterTracer.
func (g *RequestGatherer) ClusterRequests(
	ctx context.Context, filter console.RequestFilter,
) (console.ClusterRequests, error) {
	for _, class := range filter.Classes {
		if _, ok := flight.ClassOf(class); !ok {
			return console.ClusterRequests{}, errUnknownClass
		}
	}
	all := console.ClusterRequests{Missing: []console.MissingRequests{}}
	wanted := func(id ring.NodeID) bool { return filter.Node == "" || filter.Node == string(id) }
	var nodes []ring.NodeID
	if wanted(g.self) {
		nodes = append(nodes, g.self)
	}
	for _, info := range g.view().Nodes {
		switch {
		case info.ID == g.self || !wanted(info.ID):
		case info.Alive:
			nodes = append(nodes, info.ID)
		case !info.Left || filter.Node != "":
			all.Missing = append(all.Missing, console.MissingRequests{Node: string(info.ID), Error: "the node is down"})
		}
	}
	if len(nodes)+len(all.Missing) == 0 {
		return all, fmt.Errorf("no node has the ID %.64q; kai status lists the nodes", filter.Node)
	}
	question := requestsQuestion{filter.Classes, filter.Limit, max(minRequestsBytes, requestsBytes/max(len(nodes), 1))}
	answers := query.AskEach[requestsAnswer](ctx, g.queries, nodes, requestsTopic,
		func(ring.NodeID) any { return question })
	for _, a := range answers {
		if a.Err != nil {
			all.Missing = append(all.Missing, console.MissingRequests{Node: string(a.Node), Error: a.Err.Error()})
			continue
		}
		all.Answered++
		all.Batches, all.Internal = append(all.Batches, a.Value.Batches...), append(all.Internal, a.Value.Internal...)
		all.Truncated = all.Truncated || a.Value.Truncated
	}
	slices.SortFunc(all.Missing, func(a, b console.MissingRequests) int { return cmp.Compare(a.Node, b.Node) })
	all.Batches, all.Internal = joinForwarded(all.Batches, filter.Limit), joinForwarded(all.Internal, filter.Limit)
	return all, nil
}

// joinForwarded returns the newest limit batches, each once. What a node ran for another goes below the step that
// sent it, and is listed by itself only if the sender did not record the batch.
func joinForwarded(batches []console.RequestBatch, limit int) []console.RequestBatch {
	type link struct{ trace, span string }
	remotes := map[link]*console.Request{}
	var own, forwarded []console.RequestBatch
	for _, b := range batches {
		if len(b.Requests) == 0 {
			continue
		}
		if !b.Requests[0].Forwarded {
			own = append(own, b)
			continue
		}
		forwarded = append(forwarded, b)
		for i, r := range b.Requests {
			remotes[link{r.TraceID, r.ParentSpanID}] = &b.Requests[i]
		}
	}
	joined, index := make([]console.RequestBatch, 0, len(own)), map[string]int{}
	for _, b := range slices.Concat(own, forwarded) {
		if i, ok := index[b.ID]; ok {
			joined[i].Classes = union(joined[i].Classes, b.Classes)
			continue
		}
		for _, r := range b.Requests {
			for i := range r.Steps {
				if !r.Forwarded { // so that no answer can form a cycle
					r.Steps[i].Remote = remotes[link{r.TraceID, r.Steps[i].SpanID}]
				}
			}
		}
		index[b.ID], joined = len(joined), append(joined, b)
	}
	return newest(joined, limit)
}

func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

func newest(batches []console.RequestBatch, limit int) []console.RequestBatch {
	slices.SortStableFunc(batches, func(a, b console.RequestBatch) int { return b.Began.Compare(a.Began) })
	return batches[:max(0, min(limit, len(batches)))]
}

// answer lists this node's batches. Internal ones get at most a quarter of the bytes.
func (t *Tracer) answer(_ context.Context, q requestsQuestion) (a requestsAnswer, err error) {
	if t.recorder == nil {
		return a, errNotRecording
	}
	bytes, addrs := min(q.Bytes, maxRequestsBytes), t.addrs()
	internal, clients := t.batches(q, true, addrs), t.batches(q, false, addrs)
	var used int
	a.Internal, used = fit(internal, bytes/4)
	a.Batches, _ = fit(clients, bytes-used)
	a.Truncated = len(a.Internal) < len(internal) || len(a.Batches) < len(clients)
	return a, nil
}

// batches merges the batches of the question's classes, newest first.
func (t *Tracer) batches(q requestsQuestion, internal bool, addrs map[ring.NodeID]string) []console.RequestBatch {
	var classes flight.Class
	for _, name := range q.Classes {
		c, _ := flight.ClassOf(name) // a later release may know more
		classes |= c
	}
	if len(q.Classes) == 0 {
		classes = ^classes
	}
	var all []console.RequestBatch
	for _, b := range t.recorder.Batches(classes, internal, q.Limit) {
		batch := console.RequestBatch{Node: string(t.o.Self), Recorded: b.Recorded, Size: b.Recorded}
		for _, f := range b.Examples {
			r := request(f, addrs)
			r.Node = batch.Node
			if batch.ID == "" || r.Began.Before(batch.Began) {
				batch.ID, batch.Began = r.BatchID, r.Began
			}
			batch.Took, batch.Size = max(batch.Took, r.Took), max(batch.Size, r.Batch)
			batch.Classes, batch.Requests = union(batch.Classes, r.Classes), append(batch.Requests, r)
		}
		all = append(all, batch)
	}
	return newest(all, q.Limit)
}

// fit returns the leading batches whose JSON fits into bytes, and its size. The last may lose examples.
func fit(batches []console.RequestBatch, bytes int) (fitting []console.RequestBatch, used int) {
	for _, b := range batches {
		for ; ; b.Requests = b.Requests[:1] {
			if text, err := json.Marshal(b); err == nil && used+len(text) < bytes {
				fitting, used = append(fitting, b), used+len(text)+1
				break
			}
			if len(b.Requests) == 1 {
				return fitting, used
			}
		}
	}
	return fitting, used
}
