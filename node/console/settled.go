package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

func settledHandler(source Source) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		s := source.Settled(r.Context())
		code, line := http.StatusOK, "settled\n"
		if !s.Settled {
			if _, known := callerOf(r); !known { // the message names nodes, addresses and errors
				s.Message = "the details need a valid token"
			}
			code, line = http.StatusServiceUnavailable, fmt.Sprintf("not settled (%s): %s\n", s.Reason, s.Message)
		}
		if strings.Contains(r.Header.Get("Accept"), "application/json") {
			answer(w, code, s)
		} else {
			text(w, code, line)
		}
	}
}

// Settled asks whether a group may take another node away. A node that answers "not settled" is no error. The error
// is errors.ErrUnsupported if the node lacks the route.
func (c Client) Settled(ctx context.Context) (Settlement, error) {
	s, err := getJSON[Settlement](ctx, c, "/settledz")
	// The route needs no token and no TLS, so only a node that does not know it refuses the request.
	if status, _ := errors.AsType[statusError](err); status.code == http.StatusNotFound || errors.Is(err, ErrRefused) {
		err = fmt.Errorf("%w: %s has no /settledz; check that it is the admin port of a release after 0.5.0, "+
			"or use kai healthcheck and kai ring", errors.ErrUnsupported, c.URL())
	}
	return s, err
}
