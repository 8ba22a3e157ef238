package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"kai/node/console"
	"kai/node/internal/ops/web"
)

// countingNode serves a fake node, and counts the requests to it. With drop, a changing request gets no response.
func countingNode(t *testing.T, c *cluster, drop bool) (addr string, requests *atomic.Int64) {
	requests = new(atomic.Int64)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1); drop && r.Method == http.MethodPost {
			panic(http.ErrAbortHandler)
		}
		web.Handler(c).ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String(), requests
}

func TestAdminListChoosesOneNode(t *testing.T) {
	serve := func(id string, reasons ...string) string {
		return (&cluster{source: source{status: console.Status{NodeID: id}, reasons: reasons}}).serve(t)
	}
	hanging := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		<-r.Context().Done()
	}))
	defer hanging.Close()
	down, first, second, unready := closedPort(t), serve("first"), serve("second"), serve("unready", "loading")
	for _, c := range []struct {
		list           []string
		code           int
		stdout, stderr string
	}{
		{[]string{first, second}, exitOK, `"first"`, ""},
		{[]string{down, " http://" + second}, exitOK, `"second"`, down},
		{[]string{hanging.URL, second}, exitOK, `"second"`, hanging.URL},
		{[]string{unready, second}, exitOK, `"second"`, "loading"},
		{[]string{down, unready, down}, exitOK, `"unready"`, "using http://" + unready},
		{[]string{down, down}, exitNotReady, "", "no node answers"},
		{[]string{first, ""}, exitUsage, "", "empty"},
		{[]string{"user:hunter", "2@" + first}, exitUsage, "", "credentials"},
	} {
		list := strings.Join(c.list, ",")
		code, out, errs := command(t, nil, nil, "status", "--json", "--timeout=3s", "--admin", list)
		if code != c.code || !strings.Contains(out, c.stdout) || !strings.Contains(errs, c.stderr) ||
			c.stderr == "" && errs != "" || strings.Contains(errs, "hunter") {
			t.Errorf("%q: exit %d, want %d, %q and %q:\n%s%s", c.list, code, c.code, c.stdout, c.stderr, out, errs)
		}
	}
}

func TestAdminListNeverRepeatsAChange(t *testing.T) {
	status := console.Status{NodeID: "aa", Nodes: []console.Node{{ID: "aa"}}}
	first, _ := countingNode(t, &cluster{source: source{status: status}, drain: console.Drain{NodeID: "aa"}}, true)
	second, requests := countingNode(t, &cluster{}, false)
	for _, args := range []string{"recover --confirm kai --no-restore", "drain --node aa"} {
		code, _, errs := command(t, nil, nil, append(strings.Fields(args), "--admin", first+","+second)...)
		if code != exitNotReady || !strings.Contains(errs, "at http://"+first+":") || requests.Load() > 0 {
			t.Errorf("kai %s: exit %d, and %d requests to the second node: %s", args, code, requests.Load(), errs)
		}
	}
}

func TestCommandsAboutOneNodeRefuseAnAdminList(t *testing.T) {
	addr, requests := countingNode(t, &cluster{}, false)
	for _, args := range []string{
		"drain", "drain --undo", "healthcheck", "trace slow", "backup register --confirm kai",
	} {
		code, _, errs := command(t, nil, nil, append(strings.Fields(args), "--admin", closedPort(t)+","+addr)...)
		if code != exitUsage || !strings.Contains(errs, "one address") || requests.Load() > 0 {
			t.Errorf("kai %s: exit %d after %d requests: %s", args, code, requests.Load(), errs)
		}
	}
}
