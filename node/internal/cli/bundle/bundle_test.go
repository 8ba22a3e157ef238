package bundle

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"kai/node/console"
)

func serve(t *testing.T, status *console.Status) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case status == nil:
			t.Errorf("a node that must not be asked got %s", r.URL)
		case r.URL.Path == "/api/status":
			_ = json.NewEncoder(w).Encode(status)
		case r.URL.Path == "/api/config":
			_, _ = io.WriteString(w, `"s3://b?endpoint=http://u:hunter2@h", "?endpoint=http%3A%2F%2Fu%3Ahunter2%40h"`)
		case strings.HasPrefix(r.URL.Path, "/debug/"):
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func options(t *testing.T) Options {
	untouched, local := serve(t, nil), "127.0.0.1:1"
	gone := httptest.NewServer(nil)
	gone.Close()
	status := &console.Status{NodeID: "a", Nodes: []console.Node{
		{ID: "a", Name: "../x", Alive: true},
		{ID: "b", Alive: true, GossipAddr: local, AdminAddr: serve(t, &console.Status{NodeID: "b"})},
		{ID: "c", GossipAddr: local, AdminAddr: untouched},
		{ID: "d", Alive: true, GossipAddr: "192.0.2.1:1", AdminAddr: untouched},
		{ID: "e", Alive: true, GossipAddr: local, AdminAddr: serve(t, &console.Status{NodeID: "other"})},
		{ID: "f", Alive: true, GossipAddr: local, AdminAddr: gone.Listener.Addr().String()},
	}}
	return Options{Client: console.Client{Addr: serve(t, status)}, Timeout: time.Minute, Report: "report"}
}

func TestWriteListsWhatItLeavesOut(t *testing.T) {
	var out bytes.Buffer
	m, err := Write(t.Context(), &out, options(t))
	if err != nil || m.Nodes != 6 || m.Collected != 2 {
		t.Fatalf("%+v, %v", m, err)
	}
	want := []Omission{
		{"nodes/a-___x/profiles/goroutine.pprof", "need KAI_ADMIN_TOKEN"},
		{"nodes/b/profiles/goroutine.pprof", "need KAI_ADMIN_TOKEN"},
		{"nodes/c/", "is down"}, {"nodes/d/", "loopback"}, {"nodes/e/", "something else"}, {"nodes/f/", "not answer"},
	}
	if len(m.Omitted) != len(want) {
		t.Fatalf("omitted %+v", m.Omitted)
	}
	for i, got := range m.Omitted {
		if got.Path != want[i].Path || !strings.Contains(got.Reason, want[i].Reason) {
			t.Errorf("got %+v, want %+v", got, want[i])
		}
	}
	zipped, err := gzip.NewReader(&out)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for archive := tar.NewReader(zipped); ; {
		header, err := archive.Next()
		if err == io.EOF {
			break
		}
		data, readErr := io.ReadAll(archive)
		if err := errors.Join(err, readErr); err != nil {
			t.Fatal(err)
		}
		files[strings.TrimPrefix(header.Name, root)] = string(data)
	}
	const settings = `"s3://b?endpoint=http://redacted@h", "?endpoint=http%3A%2F%2Fredacted%40h"`
	if files["doctor.txt"] != "report" || files["nodes/b/settings.json"] != settings ||
		!strings.Contains(files["manifest.json"], "is down") {
		t.Errorf("got %q", files)
	}
}

func TestWriteReportsAFailedWriter(t *testing.T) {
	reader, writer := io.Pipe()
	_ = reader.Close()
	if _, err := Write(t.Context(), writer, options(t)); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("got %v", err)
	}
}
