package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"kai/node/console"
)

func runSettled(t *testing.T, node http.HandlerFunc, args ...string) (code int, stdout, stderr string) {
	server := httptest.NewServer(node)
	defer server.Close()
	return command(t, nil, nil, append([]string{"settled", "--admin", server.URL}, args...)...)
}

func TestSettledExitCodes(t *testing.T) {
	for reason, want := range map[string]int{
		"": 0, "not_ready": 3, "under_replicated": 5, "moving": 5, "uninformed": 5, "of_a_later_release": 5,
		"loading": 6, "recovering": 6, "receiving": 6, "cannot_join": 7,
	} {
		sent := console.Settlement{Settled: reason == "", Reason: reason, Message: "\x1b[2J"}
		node := func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(sent) }
		code, out, errs := runSettled(t, node, "--json")
		var printed console.Settlement
		if err := json.Unmarshal([]byte(out), &printed); err != nil || printed != sent || code != want ||
			!strings.Contains(errs, reason) || strings.Contains(errs, "\x1b") {
			t.Errorf("%q: exit %d, want %d:\n%s%s", reason, code, want, out, errs)
		}
	}
}

func TestSettledWaits(t *testing.T) {
	var asked atomic.Int32
	code, out, errs := runSettled(t, func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(console.Settlement{Settled: asked.Add(1) > 1, Reason: console.UnsettledMoving})
	}, "--wait", "1h")
	if code != exitOK || out != "settled\n" || !strings.Contains(errs, "waiting: not settled (moving)") {
		t.Errorf("exit %d:\n%s%s", code, out, errs)
	}
}

func TestSettledDoesNotWaitForAnotherServer(t *testing.T) {
	for _, status := range []int{http.StatusNotFound, http.StatusUnauthorized} {
		node := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }
		code, _, errs := runSettled(t, node, "--wait", "1h")
		if code != exitFailure || !strings.Contains(errs, "admin port") {
			t.Errorf("status %d: exit %d: %s", status, code, errs)
		}
	}
}
