package console

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
)

// Tracer is a Source that knows of requests.
type Tracer interface {
	// Requests returns at most limit requests of a class, one for each batch: those of clients, newest first, and then
	// internal ones. An error says that there is no such class, or that none are recorded.
	Requests(class string, limit int) ([]Request, error)
}

func requestsHandler(source Tracer) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		limit := 20
		if text := r.FormValue("limit"); text != "" {
			var err error
			if limit, err = strconv.Atoi(text); err != nil || limit < 1 || limit > MaxRequests {
				refuse(w, http.StatusBadRequest, fmt.Errorf("limit is not a number from 1 to %d", MaxRequests))
				return
			}
		}
		all, err := source.Requests(r.FormValue("class"), limit)
		if err != nil {
			refuse(w, http.StatusBadRequest, err)
			return
		}
		if all == nil {
			all = []Request{}
		}
		answer(w, http.StatusOK, all)
	}
}

// Requests asks for the newest requests of a class. Refusals are errors.
func (c Client) Requests(ctx context.Context, class string, limit int) ([]Request, error) {
	query := url.Values{"class": {class}, "limit": {strconv.Itoa(limit)}}
	return getJSON[[]Request](ctx, c, "/api/requests?"+query.Encode())
}
