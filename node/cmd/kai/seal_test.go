package main

import (
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/test/testwait"
)

// A cluster that took writes again while its last snapshot was taken does not end with that: it lacks them.
func TestSealUndoneMeanwhile(t *testing.T) {
	for _, undone := range []bool{false, true} {
		dir := t.TempDir()
		b := founded(t, "file://"+dir, backup.Founded{Name: "kai", Generation: 1, Cluster: "c"})
		var mu sync.Mutex
		now := console.Sealing{NodeID: "n1", State: console.SealOpen}
		enter := func(s console.SealState) {
			if s != "" && s != now.State {
				now.State, now.Since = s, time.Now().UTC()
			}
		}
		l := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			switch r.URL.Path {
			case "/api/seal":
				enter(console.SealState(r.URL.Query().Get("state")))
				_ = json.NewEncoder(w).Encode(now)
			case "/api/settle":
				_ = json.NewEncoder(w).Encode(now)
			default:
				_ = json.NewEncoder(w).Encode(console.Status{Cluster: console.Cluster{ID: "c", Name: "kai", Quorum: "1:1:1", Partitions: 4},
					Nodes: []console.Node{{ID: "n1", Alive: true, Partitions: 4, AdminAddr: r.Host}}})
			}
		}))
		defer l.Close()
		var nodes sync.WaitGroup
		nodes.Go(func() { // what the cluster does
			name := requested(t, dir, "sealed-")
			if undone { // and sealed once more, by somebody else
				mu.Lock()
				enter(console.SealOpen)
				enter(console.SealSet)
				mu.Unlock()
			}
			takeSnapshot(t, dir, "c", name)
		})
		code, out, errs := command(t, nil, nil, "backup", "seal", "--url", "file://"+dir, "--admin", l.Listener.Addr().String(), "--confirm", "kai")
		nodes.Wait()
		seal, err := backup.SealOf(t.Context(), b, "kai", 1)
		if err != nil || undone != (seal == nil) || undone != (code == exitFailure) || undone && !strings.Contains(errs, "the cluster was not sealed and accepts writes again: ") {
			t.Errorf("undone %v: %d %s %s; %+v, %v", undone, code, out, errs, seal, err)
		}
		if mu.Lock(); undone != (now.State == console.SealOpen) {
			t.Errorf("undone %v: the node is %s", undone, now.State)
		}
		mu.Unlock()
	}
}

// Admin listeners on loopback all have one address: who asks there for another node asks the same again, and the others would go on
// taking writes that the last snapshot lacks. So nothing is begun.
func TestSealOfNodesOutOfReach(t *testing.T) {
	dir := t.TempDir()
	founded(t, "file://"+dir, backup.Founded{Name: "kai", Generation: 1, Cluster: "c"})
	var changes atomic.Int64
	l := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch state := r.URL.Query().Get("state"); {
		case r.URL.Path == "/api/status":
			_ = json.NewEncoder(w).Encode(console.Status{Cluster: console.Cluster{ID: "c", Name: "kai", Quorum: "3:2:2", Partitions: 4},
				Nodes: []console.Node{{ID: "n1", Alive: true, Partitions: 4, AdminAddr: r.Host}, {ID: "n2", Alive: true, Partitions: 4, AdminAddr: r.Host}}})
		case state != "" && state != string(console.SealOpen):
			changes.Add(1)
			fallthrough
		default:
			_ = json.NewEncoder(w).Encode(console.Sealing{NodeID: "n1", State: console.SealSet})
		}
	}))
	defer l.Close()
	admin := l.Listener.Addr().String()
	code, _, errs := command(t, nil, nil, "backup", "seal", "--url", "file://"+dir, "--admin", admin, "--confirm", "kai", "--wait", "1ms")
	if code != exitFailure || changes.Load() > 0 || !strings.Contains(errs, "node n2 ") || !strings.Contains(errs, "KAI_ADMIN_LISTEN") {
		t.Errorf("%d, %d changes: %s", code, changes.Load(), errs)
	}
	code, _, errs = command(t, nil, nil, "backup", "seal", "--undo", "--admin", admin)
	if code != exitFailure || !strings.Contains(errs, "node n2 ") || strings.Contains(errs, "node n1 at") {
		t.Errorf("%d: %s", code, errs)
	}
}

// Nodes that are away keep a seal on their disks: an undo says whose.
func TestUnsealNamesWhoIsAway(t *testing.T) {
	l := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/seal" {
			_ = json.NewEncoder(w).Encode(console.Sealing{NodeID: "n1", State: console.SealOpen})
			return
		}
		_ = json.NewEncoder(w).Encode(console.Status{Nodes: []console.Node{{ID: "n1", Alive: true, Partitions: 4, AdminAddr: r.Host}, {ID: "n2", Partitions: 4, AdminAddr: "10.0.0.2:11214"}}})
	}))
	defer l.Close()
	code, out, errs := command(t, nil, nil, "backup", "seal", "--undo", "--admin", l.Listener.Addr().String())
	if code != exitOK || !strings.Contains(out, "1 node accepts writes") || !strings.Contains(out, "10.0.0.2:11214") {
		t.Errorf("%d %s %s", code, out, errs)
	}
}

// Nobody ends a cluster that serves by saying that it is lost, because he looks into its bucket with a new one that has its name.
func TestSealOfAClusterThatServes(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	b := founded(t, "file://"+dir, backup.Founded{Name: "kai", Generation: 1, Cluster: "c", Founding: json.RawMessage(`{"partitions":4}`)})
	var nodes sync.WaitGroup
	t.Cleanup(nodes.Wait)
	nodes.Go(func() { // what the cluster does
		takeSnapshot(t, dir, "c", requested(t, dir, "lost-"))
	})
	code, _, errs := command(t, nil, nil, "backup", "seal", "--lost", "--url", "file://"+dir, "--confirm", "kai")
	if code != exitFailure || !strings.Contains(errs, "cluster c is not lost") {
		t.Errorf("%d %s", code, errs)
	}
	if sealed, err := backup.SealOf(t.Context(), b, "kai", 1); sealed != nil || err != nil {
		t.Errorf("%+v, %v", sealed, err)
	}
}

// Nor if its nodes are at an earlier snapshot, which waits for a partition without a quorum: then they only greet.
func TestSealOfAClusterWhoseSnapshotWaits(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	b := founded(t, "file://"+dir, backup.Founded{Name: "kai", Generation: 1, Cluster: "c", Founding: json.RawMessage(`{"partitions":4}`)})
	var nodes sync.WaitGroup
	t.Cleanup(nodes.Wait)
	nodes.Go(func() {
		requested(t, dir, "lost-")
		if err := backup.Greet(t.Context(), b, "c", "n1", map[string]bool{"one": true}); err != nil {
			t.Error(err)
		}
	})
	code, _, errs := command(t, nil, nil, "backup", "seal", "--lost", "--wait", "10s", "--url", "file://"+dir, "--confirm", "kai")
	if sealed, err := backup.SealOf(t.Context(), b, "kai", 1); code != exitFailure || !strings.Contains(errs, "cluster c is not lost") || sealed != nil || err != nil {
		t.Errorf("%d %s; %+v, %v", code, errs, sealed, err)
	}
}

// Nodes whose clock is some minutes ahead, or whose key was changed since the newest snapshot, are not lost either.
func TestSealOfAClusterWithAnotherKey(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	key := make([]byte, backup.KeySize)
	b := founded(t, "file://"+dir, backup.Founded{Name: "kai", Generation: 1, Cluster: "c", Founding: json.RawMessage(`{"partitions":4}`)})
	own, err := backup.NewKey(key)
	if err != nil {
		t.Fatal(err)
	}
	environ := map[string]string{"KAI_BACKUP_KEY": base64.StdEncoding.EncodeToString(key)}
	var nodes sync.WaitGroup
	defer nodes.Wait()
	nodes.Go(func() {
		asked := map[string]bool{}
		testwait.Until(t, "there is a long-lived probe for each key", func() bool {
			all, _ := backup.List(t.Context(), b)
			for _, s := range all {
				if strings.HasPrefix(s.Snapshot, "lost-") && time.Until(s.Expires) > 15*time.Minute {
					asked[s.Key] = true
				}
			}
			return asked[""] && asked[own.ID()]
		})
		if err := backup.Greet(t.Context(), b, "c", "n1", map[string]bool{"one": true}); err != nil {
			t.Error(err)
		}
	})
	code, _, errs := command(t, environ, nil,
		"backup", "seal", "--lost", "--allow-unauthenticated", "--url", "file://"+dir, "--confirm", "kai")
	if code != exitFailure || !strings.Contains(errs, "is not lost") {
		t.Errorf("%d %s", code, errs)
	}
}

// requested waits for a snapshot request with the given prefix, and returns its name.
func requested(t *testing.T, dir, prefix string) string {
	var begun []string
	testwait.Until(t, "a snapshot is requested", func() bool {
		begun, _ = filepath.Glob(filepath.Join(dir, "snapshots", prefix+"*", "BEGIN"))
		return len(begun) > 0
	})
	return filepath.Base(filepath.Dir(begun[0]))
}

// A generation that was lost before it had a snapshot of its own, with what it had begun with on its disks, begins once more.
func TestGenerationLostAtItsBeginning(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	founding := `{"name":"kai","cluster_id":"d","generation":2,"partitions":4,"snapshot":"one"}`
	b := founded(t, "file://"+dir, backup.Founded{Name: "kai", Generation: 2, Cluster: "d", Founding: []byte(founding)})
	code, _, errs := command(t, nil, nil, "backup", "seal", "--lost", "--wait", "0", "--url", "file://"+dir, "--confirm", "kai")
	if sealed, err := backup.SealOf(t.Context(), b, "kai", 2); code != exitOK || err != nil || sealed == nil || sealed.Snapshot != "one" {
		t.Errorf("%d %s; %+v, %v", code, errs, sealed, err)
	}
}

// While it cannot be read whose a snapshot is, it may be the generation's own: the next does not begin with what this one began with, and lose all that was written since without a word.
func TestSealLostWhileTheNewestIsOutOfReach(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	takeSnapshot(t, dir, "d", "two")
	b := founded(t, "file://"+dir, backup.Founded{Name: "kai", Generation: 2, Cluster: "d", Founding: json.RawMessage(`{"partitions":4,"snapshot":"one"}`)})
	for _, name := range []string{"BEGIN", "MANIFEST"} {
		if err := os.WriteFile(filepath.Join(dir, "snapshots", "two", name), []byte("rubbish"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	code, _, errs := command(t, nil, nil, "backup", "seal", "--lost", "--wait", "0", "--url", "file://"+dir, "--confirm", "kai")
	if sealed, err := backup.SealOf(t.Context(), b, "kai", 2); code != exitFailure || !strings.Contains(errs, "two, cannot be read") || sealed != nil || err != nil {
		t.Errorf("%d %s; %+v, %v", code, errs, sealed, err)
	}
}

// Who says that a cluster is lost has no node to ask, and ends it for good: a name that is empty, or not that of this environment, is a mistake.
func TestSealLostByMistake(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	b := founded(t, "file://"+dir, backup.Founded{Name: "kai", Generation: 1, Cluster: "c", Founding: json.RawMessage(`{"partitions":4}`)})
	for said, args := range map[string][]string{
		"name is empty":      {"", "--confirm", "kai"},
		`but KAI_CLUSTER is`: {"--confirm", "prod"},
	} {
		code, _, errs := command(t, nil, nil, append([]string{"backup", "seal", "--lost", "--wait", "0", "--url", "file://" + dir}, args...)...)
		if sealed, err := backup.SealOf(t.Context(), b, "kai", 1); code != exitUsage || !strings.Contains(errs, said) || strings.Contains(errs, "--confirm kai") || sealed != nil || err != nil {
			t.Errorf("%q: %d %s; %+v, %v", args, code, errs, sealed, err)
		}
	}
}
