package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"kai/node/console"
)

// A node finishes a recovery whose reply is lost. A second kai recover then finds nothing to restore.
func TestUnansweredRecoveryNamesTheRestore(t *testing.T) {
	b := keyedBucket{t, "file://" + t.TempDir()}
	b.snapshot("base", time.Now())
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodPost:
			panic(http.ErrAbortHandler)
		case r.URL.Path == "/api/status":
			_ = json.NewEncoder(w).Encode(console.Status{
				Cluster: console.Cluster{ID: "c", Partitions: 4}, Backup: &console.Backup{ContinuousSeconds: 5},
			})
		default:
			_ = json.NewEncoder(w).Encode(console.Recovery{Partitions: []console.LostPartition{{Partition: 1}}})
		}
	}))
	defer server.Close()
	code, _, errs := command(t, map[string]string{"KAI_BACKUP_URL": b.url}, nil,
		"recover", "--confirm", "kai", "--admin", server.Listener.Addr().String())
	if code != exitNotReady || !strings.Contains(errs, "kai backup restore base --time latest") {
		t.Errorf("exit code %d: %s", code, errs)
	}
}
