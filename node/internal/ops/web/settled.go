package web

import (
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
