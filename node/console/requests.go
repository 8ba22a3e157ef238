package console

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
)

func serveRequests(source Source, r *http.Request) ([]Request, error) {
	limit, err := parseLimit(r.FormValue("limit"), 20, MaxRequests)
	if err != nil { // this route's wording differs from that of the others
		return nil, badRequest(fmt.Errorf("limit is not a number from 1 to %d", MaxRequests))
	}
	all, err := source.Requests(r.FormValue("class"), limit)
	if all == nil {
		all = []Request{}
	}
	return all, badRequest(err)
}

// Requests asks for the newest requests of a class. Refusals are errors.
func (c Client) Requests(ctx context.Context, class string, limit int) ([]Request, error) {
	query := url.Values{"class": {class}, "limit": {strconv.Itoa(limit)}}
	return getJSON[[]Request](ctx, c, "/api/requests?"+query.Encode())
}
