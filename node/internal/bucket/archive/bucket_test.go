package archive

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/generation"
)

func TestFailureLeavesTheBucketOpenForOthers(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "bucket")
	owner := NewBucket(BucketOptions{URL: "file://" + dir, DownloadRate: 1 << 30})
	defer owner.Close()
	shared, err := owner.Get(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	// The directory is moved, because a new one could get the inode number of a deleted one.
	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	registry := generation.Registry{Bucket: owner.Get, Name: "kai", Reopen: owner.Reopen}
	if _, err := registry.Claim(t.Context(), testFounding); err == nil {
		t.Fatal("registered in a missing directory")
	}
	if _, err := registry.Claim(t.Context(), testFounding); err != nil {
		t.Errorf("the directory was not recreated: %v", err)
	}
	if _, _, err := backup.Generations(t.Context(), shared, "kai"); err == nil {
		t.Error("the earlier handle reads a directory that it has not opened")
	}
	if err := errors.Join(os.RemoveAll(dir), os.Rename(dir+".away", dir)); err != nil {
		t.Fatal(err)
	}
	if _, err := registry.Claim(t.Context(), testFounding); err != nil {
		t.Errorf("after the first directory is back: %v", err)
	}
	if f, _, err := backup.Generations(t.Context(), shared, "kai"); f == nil {
		t.Errorf("the earlier handle is unusable: %v", err)
	}
	if b, err := owner.Get(t.Context()); err != nil || b.Down != shared.Down {
		t.Errorf("the handles do not share their rate limit: %v", err)
	}
}

// Google credentials must outlive the context of the call that opened the bucket.
func TestCredentialsAreRenewed(t *testing.T) {
	var renewed atomic.Bool
	reading, stop := context.WithTimeout(t.Context(), 30*time.Second)
	defer stop()
	// The server refuses the token, so the client never contacts a storage endpoint.
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/token" {
			renewed.Store(true)
			stop()
		}
		http.NotFound(w, r)
	}))
	defer server.Close()
	dir := t.TempDir()
	subject, file := filepath.Join(dir, "subject"), filepath.Join(dir, "credentials.json")
	credentials := fmt.Sprintf(`{"type":"external_account","audience":"a",
		"subject_token_type":"urn:ietf:params:oauth:token-type:jwt",
		"token_url":%q,"credential_source":{"file":%q}}`, server.URL+"/token", subject)
	for name, content := range map[string]string{subject: "s", file: credentials} {
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", file)
	t.Setenv("GCE_METADATA_HOST", server.Listener.Addr().String())
	t.Setenv("STORAGE_EMULATOR_HOST", "")
	opening, cancel := context.WithCancel(t.Context())
	b, err := Open(opening, BucketOptions{URL: "gs://kai?universe_domain=kai.invalid"}, false)
	cancel()
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if _, err := b.ReadAll(reading, "x"); err == nil || !renewed.Load() {
		t.Errorf("no token was requested: %v", err)
	}
}
