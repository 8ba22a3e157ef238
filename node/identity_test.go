package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/cluster/membership"
	"kai/node/internal/host/datadir"
	"kai/node/internal/test/testwait"
)

// runUntil runs a node on new addresses until done is true for its client address, and returns Run's error.
func runUntil(t *testing.T, env map[string]string, log *slog.Logger, done func(addr string) bool) error {
	t.Helper()
	at := bindAddrs(t, 4)
	for i, name := range []string{"KAI_LISTEN", "KAI_GOSSIP_LISTEN", "KAI_PEER_LISTEN", "KAI_ADMIN_LISTEN"} {
		env[name] = at[i]
	}
	env["KAI_PARTITIONS"], env["KAI_DRAIN_TIMEOUT"] = "16", "0"
	cfg, err := Load(env)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- Run(ctx, cfg, Options{Logger: log, Listeners: takeListeners(cfg)}) }()
	testwait.Until(t, "the node is done", func() bool { return len(result) > 0 || done(at[0]) })
	cancel()
	return <-result
}

// A supervisor's restarts must not raise the boot count of a rolled-back disk until peers admit it.
func TestSetBackDiskStaysOut(t *testing.T) {
	t.Parallel()
	dir, peer, log := t.TempDir(), bindAddrs(t, 4), slog.New(slog.DiscardHandler)
	runNode(t, new(sync.WaitGroup), peer, map[string]string{"KAI_PARTITIONS": "16", "KAI_DRAIN_TIMEOUT": "0"})
	testwait.Until(t, "the first node serves", func() bool { return stores(peer[0]) })
	env := map[string]string{"KAI_DATA_DIR": dir, "KAI_DISCOVERY": peer[1]}
	path := filepath.Join(dir, "node.json")
	_, err := datadir.OpenIdentity(dir)
	older, readErr := os.ReadFile(path)
	if err := errors.Join(err, readErr, runUntil(t, env, log, stores), os.WriteFile(path, older, 0o600)); err != nil {
		t.Fatal(err)
	}
	for start := range 4 {
		if err := runUntil(t, env, log, func(string) bool { return false }); !errors.Is(err, membership.ErrDirectory) {
			t.Fatalf("start %d: %v", start, err)
		}
	}
}

// Nor must starts that fail before the node meets its peers, as when its port is taken.
func TestFailedStartIsNotCounted(t *testing.T) {
	t.Parallel()
	cfg, err := Load(map[string]string{"KAI_DATA_DIR": t.TempDir(), "KAI_PARTITIONS": "16"})
	if err != nil {
		t.Fatal(err)
	}
	failure := errors.New("failure")
	opts := Options{Logger: slog.New(slog.DiscardHandler), Identified: func(Self) error { return failure }}
	if err := Run(t.Context(), cfg, opts); !errors.Is(err, failure) {
		t.Fatal(err)
	}
	if id, err := datadir.OpenIdentity(cfg.DataDir); err != nil || id.Boot != 1 {
		t.Errorf("the next start has boot count %d, want 1: %v", id.Boot, err)
	}
}

func TestNodeThatHasServedNeedsItsFoundingFile(t *testing.T) {
	t.Parallel()
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	env, path := map[string]string{"KAI_DATA_DIR": dir}, filepath.Join(dir, "founding.json")
	at := bindAddrs(t, 4)
	env["KAI_PARTITIONS"] = "16"
	for i, name := range []string{"KAI_LISTEN", "KAI_GOSSIP_LISTEN", "KAI_PEER_LISTEN", "KAI_ADMIN_LISTEN"} {
		env[name] = at[i]
	}
	cfg, err := Load(env)
	if err != nil {
		t.Fatal(err)
	}
	untilReady, stop := context.WithCancel(t.Context())
	defer stop()
	err = Run(untilReady, cfg, Options{Logger: log, Listeners: takeListeners(cfg), Ready: stop})
	if err := errors.Join(err, os.Rename(path, path+".kept")); err != nil {
		t.Fatal(err)
	}
	if err := runUntil(t, env, log, stores); err == nil || !strings.Contains(err.Error(), "kai export --from") {
		t.Errorf("without the file: %v", err)
	}
	if err := errors.Join(os.Rename(path+".kept", path), runUntil(t, env, log, stores)); err != nil {
		t.Errorf("with the file restored: %v", err)
	}
}

func TestQuotedDataDirStartsTheSameNode(t *testing.T) {
	t.Chdir(t.TempDir())
	id, err := datadir.OpenIdentity(".")
	if err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	err = runUntil(t, map[string]string{"KAI_DATA_DIR": "'.'\r"}, slog.New(slog.NewTextHandler(&log, nil)), stores)
	if err != nil || !strings.Contains(log.String(), string(id.Node)) || !strings.Contains(log.String(), "KAI_DATA_DIR") {
		t.Errorf("%v; want node %s and a warning in:\n%s", err, id.Node, &log)
	}
}

// A node that is told to stop while it asks its cloud where it is has no fault to report.
func TestStopWhileTheZoneIsAskedFor(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	cloud := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Metadata-Flavor", "Google")
		if strings.HasSuffix(r.URL.Path, "/id") {
			fmt.Fprint(w, "4711")
			return
		}
		stop()
		<-r.Context().Done()
	}))
	defer cloud.Close()
	t.Setenv("GCE_METADATA_HOST", strings.TrimPrefix(cloud.URL, "http://"))
	cfg, err := Load(map[string]string{"KAI_DATA_DIR": t.TempDir(), "KAI_DISCOVERY": "gce:label=a=b"})
	if err != nil {
		t.Fatal(err)
	}
	if err := Run(ctx, cfg, Options{Logger: slog.New(slog.DiscardHandler)}); err != nil {
		t.Error(err)
	}
}
