package web

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"kai/node/console"
)

// echoOverview returns its arguments in NodeID.
type echoOverview struct{ Source }

func (echoOverview) History(node string, since int64) (console.History, error) {
	if node == "unknown" {
		return console.History{}, errors.New("no such node")
	}
	return console.History{NodeID: fmt.Sprint(node, " since ", since)}, nil
}

func (echoOverview) Events(limit int) console.Events {
	return console.Events{NodeID: fmt.Sprint("limit ", limit)}
}

func TestOverviewParameters(t *testing.T) {
	history := jsonHandler(echoOverview{}, serveHistory)
	events := jsonHandler(echoOverview{}, serveEvents)
	for _, c := range []struct {
		handler http.HandlerFunc
		query   string
		code    int
		want    string
	}{
		{history, "", http.StatusOK, `" since 0"`},
		{history, "node=a&since=17", http.StatusOK, "a since 17"},
		{history, "since=yesterday", http.StatusBadRequest, "Unix seconds"},
		{history, "node=unknown", http.StatusNotFound, "no such node"},
		{events, "", http.StatusOK, "limit 100"},
		{events, "limit=500", http.StatusOK, "limit 500"},
		{events, "limit=0", http.StatusBadRequest, "1 to 500"},
		{events, "limit=501", http.StatusBadRequest, "1 to 500"},
	} {
		got := httptest.NewRecorder()
		c.handler(got, httptest.NewRequest(http.MethodGet, "/?"+c.query, nil))
		if got.Code != c.code || !strings.Contains(got.Body.String(), c.want) {
			t.Errorf("%q: got %d %s", c.query, got.Code, got.Body)
		}
	}
}
