package datadir

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// A node learns its zone from the cloud that it finds its peers in, remembers it, and does not start without.
func TestLearnZone(t *testing.T) {
	zone := "projects/1/zones/here-b"
	cloud := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Metadata-Flavor", "Google")
		switch r.URL.Path {
		case "/computeMetadata/v1/instance/id":
			fmt.Fprint(w, "4711")
		case "/computeMetadata/v1/instance/zone":
			fmt.Fprint(w, zone)
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	defer cloud.Close()
	t.Setenv("GCE_METADATA_HOST", strings.TrimPrefix(cloud.URL, "http://"))
	timeout := time.Minute
	const gce = "gce:label=a=b"
	start := func(dir, configured, sources string) (string, error) {
		id := mustOpen(t, dir)
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		zone, _, err := id.ResolveZone(ctx, configured, sources, slog.New(slog.DiscardHandler))
		return zone, err
	}
	dir := t.TempDir()
	if got, err := start(dir, "", gce); err != nil || got != "here-b" {
		t.Errorf("%q, %v", got, err)
	}
	if got, err := start(dir, "mine", gce); err != nil || got != "mine" {
		t.Errorf("what is set counts: %q, %v", got, err)
	}
	if got, err := start(t.TempDir(), "", ""); err != nil || got != "" {
		t.Errorf("without a cloud: %q, %v", got, err)
	}
	zone = "projects/1/zones/not a name"
	if got, err := start(t.TempDir(), "", gce); err == nil {
		t.Errorf("a zone called %q", got)
	}
	cloud.Close()
	timeout = 10 * time.Millisecond
	if got, err := start(dir, "", gce); err != nil || got != "here-b" {
		t.Errorf("the disk remembers: %q, %v", got, err)
	}
	if _, err := start(t.TempDir(), "", gce); err == nil || !strings.Contains(err.Error(), "set KAI_ZONE") {
		t.Errorf("a new node that does not know where it is: %v", err)
	}
}
