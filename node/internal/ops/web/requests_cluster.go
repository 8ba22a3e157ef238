package web

import (
	"net/http"
	"slices"
	"strings"

	"kai/node/console"
)

const (
	defaultBatches = 50
	maxBatches     = 200
)

func serveClusterRequests(source Source, r *http.Request) (console.ClusterRequests, error) {
	limit, err := parseLimit(r.FormValue("limit"), defaultBatches, maxBatches)
	if err != nil {
		return console.ClusterRequests{}, err
	}
	filter := console.RequestFilter{Node: r.FormValue("node"), Limit: limit}
	if classes := r.FormValue("class"); classes != "" {
		filter.Classes = slices.Compact(slices.Sorted(strings.SplitSeq(classes, ",")))
	}
	all, err := source.ClusterRequests(r.Context(), filter)
	return all, badRequest(err)
}
