package web

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"kai/node/console"
)

func TestNameKeyIsSafeToPrint(t *testing.T) {
	for key, want := range map[string]string{
		"größe <b>":        "größe <b>",
		"\x1b[2J\n\x7f":    `\x1b[2J\x0a\x7f`,
		`\x1b`:             `\\x1b`,
		"\xff\u009b\u202e": `\xff\xc2\x9b\xe2\x80\xae`,
		" a ":              `\x20a\x20`,
	} {
		if got := console.NameKey([]byte(key)).Key; got != want {
			t.Errorf("%q is shown as %s, want %s", key, got, want)
		}
	}
}

// callLog records what the handlers ask of it.
type callLog struct {
	Source
	call string
}

func (l *callLog) InspectKey(_ context.Context, key []byte) (console.KeyInspection, error) {
	l.call = "inspect " + string(key)
	return console.KeyInspection{}, nil
}

func (l *callLog) TopKeys(_ context.Context, limit int) (console.TopKeys, error) {
	l.call = fmt.Sprint("top ", limit)
	return console.TopKeys{}, nil
}

func (l *callLog) DrainNode(_ context.Context, node string, on, shrink bool) (console.Drain, error) {
	l.call = fmt.Sprint("drain ", node, " ", on, shrink)
	return console.Drain{}, nil
}

func TestKeyAndDrainParameters(t *testing.T) {
	var l callLog
	inspect, top := jsonHandler(&l, serveInspectKey), jsonHandler(&l, serveTopKeys)
	drain := jsonHandler(&l, serveDrainNode)
	for _, tc := range []struct {
		handler     http.HandlerFunc
		query, want string // an empty want stands for a refusal
	}{
		{inspect, "key=a%20%00", "inspect a \x00"},
		{inspect, "key_base64=%2B/8=", "inspect \xfb\xff"},
		{inspect, "key_base64=+/8=", "inspect \xfb\xff"},
		{inspect, "", ""}, {inspect, "key=", ""}, {inspect, "key=a&key_base64=YQ==", ""}, {inspect, "key=secret%", ""},
		{inspect, "key_base64=secret!", ""}, {inspect, "key=secret" + strings.Repeat("k", 245), ""},
		{top, "", "top 20"}, {top, "limit=100", "top 100"}, {top, "limit=0", ""}, {top, "limit=101", ""},
		{drain, "node=a&confirm=a", "drain a true false"},
		{drain, "node=a&confirm=a&undo=true&shrink=true", "drain a false true"},
		{drain, "", ""}, {drain, "node=a", ""}, {drain, "node=a&confirm=b", ""},
		{drain, "node=a&confirm=a&undo=yes", ""}, {drain, "node=a&confirm=a&undo", ""},
	} {
		l.call = ""
		got := httptest.NewRecorder()
		tc.handler(got, httptest.NewRequest(http.MethodPost, "/?"+tc.query, nil))
		if l.call != tc.want || (got.Code == http.StatusBadRequest) != (tc.want == "") ||
			strings.Contains(got.Body.String(), "secret") {
			t.Errorf("%s: called %q, want %q; status %d: %s", tc.query, l.call, tc.want, got.Code, got.Body)
		}
	}
}
