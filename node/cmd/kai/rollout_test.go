package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"kai/node/console"
	"kai/node/internal/ops/web"
)

func TestOnlyANodeWithoutAClusterIsIdle(t *testing.T) {
	for _, tt := range []struct {
		name, state, cluster string
		want                 bool
	}{
		{"waits to bootstrap", "joining", "", true},
		{"catches up", "joining", "c1", false},
		{"loads a snapshot", "resuming", "", false},
		{"is slow", "serving", "c1", false},
		{"hibernates", "hibernating", "c1", false},
		{"is of a release that reports no state", "", "", false},
	} {
		var status console.Status
		status.Lifecycle.State, status.Cluster.ID = tt.state, tt.cluster
		server := httptest.NewServer(web.Handler(source{status: status}))
		addr := server.Listener.Addr().String()
		if got := (app{}).isIdle(t.Context(), addr); got != tt.want {
			t.Errorf("a node that %s is idle: %v", tt.name, got)
		}
		server.Close()
		if (app{}).isIdle(t.Context(), addr) {
			t.Error("a node that does not answer is idle")
		}
	}
}

func TestRolloutWaitsForEveryNodeToSettle(t *testing.T) {
	for _, tt := range []struct {
		name  string
		code  int
		body  string
		waits bool
	}{
		{"settled", http.StatusOK, `{"settled": true}`, false},
		{"unsettled", http.StatusServiceUnavailable, `{"reason": "moving"}`, true},
		{"a short answer", http.StatusOK, `{"settled": tr`, true},
		{"a proxy's failure", http.StatusBadGateway, "", true},
		{"no verdict", http.StatusNotFound, "", true},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(tt.code)
			_, _ = io.WriteString(w, tt.body)
		}))
		addr := server.Listener.Addr().String()
		if why := whyUnsettled(t.Context(), addr); (why != nil) != tt.waits {
			t.Errorf("%s: %v", tt.name, why)
		}
		server.Close()
		if whyUnsettled(t.Context(), addr) == nil {
			t.Error("a node that does not answer counts as settled")
		}
	}
}
