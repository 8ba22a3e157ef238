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

// serveJSON returns the address of an admin port that has the given routes.
func serveJSON(t *testing.T, routes map[string]func() any) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if get := routes[r.URL.Path]; get != nil {
			_ = json.NewEncoder(w).Encode(get())
		} else {
			http.NotFound(w, r)
		}
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func serveHealth(t *testing.T, h console.Health) string {
	return serveJSON(t, map[string]func() any{"/api/health": func() any { return h }})
}

func TestDoctorExitCodes(t *testing.T) {
	with := func(verdict, severity string) string {
		return serveHealth(t, console.Health{Verdict: verdict, Findings: []console.Finding{{Severity: severity}}})
	}
	for _, c := range []struct {
		addr         string
		code, strict int
		stderr       string
	}{
		{with(console.Healthy, console.SeverityInfo), exitOK, exitOK, ""},
		{with(console.Healthy, console.SeverityWarning), exitOK, exitFailure, "1 warning"},
		{with(console.Degraded, console.SeverityError), exitFailure, exitFailure, "degraded"},
		{with(console.Unavailable, console.SeverityCritical), exitNotReady, exitNotReady, "unavailable"},
		{closedPort(t), exitNotReady, exitNotReady, "check that the node is running"},
		{serveJSON(t, nil), exitFailure, exitFailure, "admin port of a node"},
		{serveHealth(t, console.Health{}), exitFailure, exitFailure, "admin port of a node"},
	} {
		code, _, _ := command(t, nil, nil, "doctor", "--admin", c.addr, "-o", "json")
		strict, _, stderr := command(t, nil, nil, "doctor", "--admin", c.addr, "--strict")
		if code != c.code || strict != c.strict || !strings.Contains(stderr, c.stderr) {
			t.Errorf("got %d, and %d with --strict: %q; want %+v", code, strict, stderr, c)
		}
	}
}

func TestDoctorPrintsFindingsAsPlainText(t *testing.T) {
	addr := serveHealth(t, console.Health{
		NodeID: "a", Cluster: "kai", Verdict: console.Degraded, Cause: "A disk is full", NextStep: "Add nodes.",
		Findings: []console.Finding{{
			Check: "disks", Severity: console.SeverityError, Summary: "6 nodes have\x1b[2J full\ndisks",
			Fix:     "Add nodes.",
			Details: []string{"6 nodes: 0 B free"}, Nodes: []string{"n1", "n2", "n3", "n4", "n5", "n6"},
		}},
		Checks: []console.Check{
			{Name: "disks", Result: console.CheckFailed},
			{Name: "clocks", Result: console.CheckPassed, Detail: "within 1ms"},
		},
	})
	const want = `DEGRADED     A disk is full.
Next step:   Add nodes.
             (cluster kai, as seen by node a)

error     6 nodes have [2J full disks.
            6 nodes: 0 B free
            nodes n1, n2, n3, n4, n5 and 1 more (-o json lists all)
          Fix: Add nodes.

CHECK   RESULT  DETAIL
disks   error   see above
clocks  passed  within 1ms
`
	if _, got, _ := command(t, nil, nil, "doctor", "--admin", addr); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestStatusShowsTheVerdict(t *testing.T) {
	addr := serveJSON(t, map[string]func() any{
		"/api/status": func() any { return console.Status{NodeID: "a"} },
		"/api/health": func() any {
			return console.Health{Verdict: console.Degraded, Cause: "A\x1b disk",
				NextStep: "x"}
		},
	})
	code, out, _ := command(t, nil, nil, "status", "--admin", addr)
	if code != exitOK || !strings.Contains(out, "DEGRADED: A disk\nnext step         x (kai doctor") {
		t.Errorf("got %d:\n%s", code, out)
	}
}

func TestDoctorWaitsForTheBucketProbe(t *testing.T) {
	var asked atomic.Int32
	addr := serveJSON(t, map[string]func() any{"/api/health": func() any {
		if asked.Add(1) == 1 {
			return console.Health{Verdict: console.Healthy, Checks: []console.Check{{Result: console.CheckPending}}}
		}
		return console.Health{Verdict: console.Degraded}
	}})
	if code, out, _ := command(t, nil, nil, "doctor", "--admin", addr); code != exitFailure {
		t.Errorf("got %d:\n%s", code, out)
	}
}
