package console

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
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
