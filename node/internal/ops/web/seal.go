package web

import (
	"context"
	"net/http"
	"time"

	"kai/node/console"
)

func serveSeal(s Source, r *http.Request) (console.Sealing, error) {
	return s.Seal(r.Context(), r.URL.Query().Get("cluster"), console.SealState(r.URL.Query().Get("state")))
}

// settleTimeout bounds one Settle request, which can be repeated.
const settleTimeout = 2 * time.Minute

func settleHandler(s Source) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		// If this is unsupported, the server's deadline applies.
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(settleTimeout))
		ctx, cancel := context.WithTimeout(r.Context(), settleTimeout-5*time.Second)
		defer cancel()
		done, err := s.Settle(ctx, r.URL.Query().Get("cluster"))
		if err != nil {
			refuse(w, http.StatusConflict, err)
			return
		}
		answer(w, http.StatusOK, done)
	}
}
