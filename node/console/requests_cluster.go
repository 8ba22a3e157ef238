package console

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	defaultBatches = 50
	maxBatches     = 200
)

// ClusterTracer is a Source that collects the recorded requests of all nodes.
type ClusterTracer interface {
	// ClusterRequests fails only if the filter names an unknown class or node.
	ClusterRequests(context.Context, RequestFilter) (ClusterRequests, error)
}

// RequestFilter selects recorded requests.
type RequestFilter struct {
	// Classes and Node select everything if they are empty.
	Classes []string
	Node    string
	// Limit bounds the batches of clients, and separately the internal ones.
	Limit int
}

func clusterRequestsHandler(source ClusterTracer) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		filter := RequestFilter{Node: r.FormValue("node"), Limit: defaultBatches}
		if classes := r.FormValue("class"); classes != "" {
			filter.Classes = slices.Compact(slices.Sorted(strings.SplitSeq(classes, ",")))
		}
		if text := r.FormValue("limit"); text != "" {
			var err error
			if filter.Limit, err = strconv.Atoi(text); err != nil || filter.Limit < 1 || filter.Limit > maxBatches {
				refuse(w, http.StatusBadRequest, fmt.Errorf("limit must be a number from 1 to %d", maxBatches))
				return
			}
		}
		all, err := source.ClusterRequests(r.Context(), filter)
		if err != nil {
			refuse(w, http.StatusBadRequest, err)
			return
		}
		answer(w, http.StatusOK, all)
	}
}

// ClusterRequests lists the newest recorded requests of all nodes.
type ClusterRequests struct {
	// Batches were sent by clients, and Internal by Kai itself. Both are sorted newest first.
	Batches  []RequestBatch `json:"batches"`
	Internal []RequestBatch `json:"internal"`
	// Answered counts the nodes whose requests are included.
	Answered int `json:"answered"`
	// Missing lists the nodes that did not answer, or that record nothing.
	Missing []MissingRequests `json:"missing"`
	// Truncated is true if a node had more than its share of the response. Ask for that node alone to see the rest.
	Truncated bool `json:"truncated,omitempty"`
}

// RequestBatch is a group of requests that were sent together, such as the keys of one get. A single request is a
// batch of one.
type RequestBatch struct {
	ID    string    `json:"id"`
	Node  string    `json:"node"`
	Began time.Time `json:"began"`
	Took  float64   `json:"took_seconds"`
	// Size is the number of requests known to be in the batch, and Recorded how many of them Node recorded.
	Size     int `json:"size"`
	Recorded int `json:"recorded"`
	// Classes are those of all Requests.
	Classes []string `json:"classes"`
	// Requests holds up to three examples, starting with the most telling: the one with the most classes that waited
	// longest for its replicas.
	Requests []Request `json:"requests"`
}

// MissingRequests names a node that contributed nothing to ClusterRequests.
type MissingRequests struct {
	Node  string `json:"node"`
	Error string `json:"error"`
}

// TraceExport describes what a node traces, and what it could not export since it started.
type TraceExport struct {
	// Destination is the collector's URL without credentials. It is empty if nothing is exported.
	Destination string `json:"destination,omitempty"`
	// Traced says in words which requests are recorded.
	Traced string `json:"traced"`
	// SpansExported were accepted by the collector. SpansFailed were refused by it, or could not be sent.
	SpansExported uint64 `json:"spans_exported"`
	SpansFailed   uint64 `json:"spans_failed"`
	// RequestsDropped and SpansDropped found a queue full.
	RequestsDropped uint64 `json:"requests_dropped"`
	SpansDropped    uint64 `json:"spans_dropped"`
	// Problem describes losses of the last ten minutes, and Fix what to do. Both are empty if there were none.
	Problem string `json:"problem,omitempty"`
	Fix     string `json:"fix,omitempty"`
}
