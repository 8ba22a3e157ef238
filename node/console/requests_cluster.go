package console

import (
	"context"
	"net/http"
	"slices"
	"strings"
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

func serveClusterRequests(source ClusterTracer, r *http.Request) (ClusterRequests, error) {
	limit, err := parseLimit(r.FormValue("limit"), defaultBatches, maxBatches)
	if err != nil {
		return ClusterRequests{}, err
	}
	filter := RequestFilter{Node: r.FormValue("node"), Limit: limit}
	if classes := r.FormValue("class"); classes != "" {
		filter.Classes = slices.Compact(slices.Sorted(strings.SplitSeq(classes, ",")))
	}
	all, err := source.ClusterRequests(r.Context(), filter)
	return all, badRequest(err)
}
