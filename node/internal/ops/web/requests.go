package web

import (
	"fmt"
	"net/http"

	"kai/node/console"
)

func serveRequests(source Source, r *http.Request) ([]console.Request, error) {
	limit, err := parseLimit(r.FormValue("limit"), 20, console.MaxRequests)
	if err != nil { // this route's wording differs from that of the others
		return nil, badRequest(fmt.Errorf("limit is not a number from 1 to %d", console.MaxRequests))
	}
	all, err := source.Requests(r.FormValue("class"), limit)
	if all == nil {
		all = []console.Request{}
	}
	return all, badRequest(err)
}
