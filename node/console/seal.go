package console

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

func serveSeal(s Source, r *http.Request) (Sealing, error) {
	return s.Seal(r.Context(), r.URL.Query().Get("cluster"), SealState(r.URL.Query().Get("state")))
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

// Settle waits until the replicas of a quiet node match those of its peers.
func (c Client) Settle(ctx context.Context, cluster string) (Sealing, error) {
	return postJSON[Sealing](ctx, c, "/api/settle?"+url.Values{"cluster": {cluster}}.Encode(), nil)
}

// Seal moves the node to state. Nodes of other clusters refuse.
func (c Client) Seal(ctx context.Context, cluster string, state SealState) (Sealing, error) {
	query := url.Values{"cluster": {cluster}, "state": {string(state)}}
	return postJSON[Sealing](ctx, c, "/api/seal?"+query.Encode(), nil)
}
