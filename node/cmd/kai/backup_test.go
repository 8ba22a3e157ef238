package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/backup"
	"kai/node"
	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/ops/web"
	"kai/node/record"
)

func TestBackupNamesWhatIsWrong(t *testing.T) {
	dir := usedDirectory(t)
	url := "file://" + dir
	for _, c := range []struct {
		args []string
		code int
		said string
	}{
		{[]string{"list"}, exitUsage, "--url"},
		{[]string{"list", "--url", "ftp://x"}, exitUsage, "ftp"},
		{[]string{"list", "--url", url + "/none"}, exitUsage, "none"},
		{[]string{"list", "--url", url}, exitOK, ""},
		{[]string{"show", "--url", url}, exitFailure, "no complete snapshot"},
		{[]string{"verify", "x", "--url", url}, exitFailure, `"x"`},
		{[]string{"prune", "--keep", "0", "--url", url}, exitUsage, "--keep"},
		{[]string{"restore", "--missing", "--overwrite", "--url", url}, exitUsage, "choose one"},
		{[]string{"list", "--url", dir}, exitOK, ""},
		{[]string{"prune", "--url", url}, exitOK, ""},
		{[]string{"create", "--url", url, "--admin", closedPort(t)}, exitNotReady, "no node answers"},
	} {
		code, _, errs := command(t, nil, nil, append([]string{"backup"}, c.args...)...)
		if code != c.code || !strings.Contains(errs, c.said) {
			t.Errorf("%v: %d %q", c.args, code, errs)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "none")); err == nil {
		t.Error("a directory was made of a mistake")
	}
}

// Who asks for a snapshot that nobody will take is told so at once, and the bucket hears nothing of it.
func TestCreateThatNobodyTakes(t *testing.T) {
	for said, st := range map[string]console.Status{
		"waiting for 3 nodes":    {Cluster: console.Cluster{Founding: "waiting for 3 nodes, 1 are here"}, Backup: &console.Backup{}},
		"without KAI_BACKUP_URL": {Cluster: console.Cluster{ID: "c", Partitions: 4}},
	} {
		server := httptest.NewServer(web.Handler(source{status: st}))
		defer server.Close()
		dir := usedDirectory(t)
		code, _, errs := command(t, nil, nil, "backup", "create", "--url", "file://"+dir, "--admin", server.Listener.Addr().String(), "--wait", "1ms")
		if there, err := filepath.Glob(dir + "/*/*"); code != exitFailure || !strings.Contains(errs, said) || err != nil || len(there) > 0 {
			t.Errorf("%d %s; %v, %v", code, errs, there, err)
		}
	}
}

// Nor does it wait for nodes whose cluster has ended.
func TestCreateAfterTheEnd(t *testing.T) {
	dir := t.TempDir()
	b, err := node.OpenBucket(t.Context(), node.Config{}, "file://"+dir, true)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if _, err := backup.Seal(t.Context(), b, "kai", backup.Sealed{Generation: 2, Cluster: "c", Snapshot: "last"}); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(web.Handler(source{status: console.Status{Cluster: console.Cluster{ID: "c", Name: "kai", Generation: 2, Partitions: 4}, Backup: &console.Backup{URL: "file://" + dir}}}))
	defer server.Close()
	code, _, errs := command(t, nil, nil, "backup", "create", "--url", "file://"+dir, "--admin", server.Listener.Addr().String(), "--wait", "1ms")
	if _, err := os.Stat(filepath.Join(dir, "snapshots")); code != exitFailure || !strings.Contains(errs, "has ended, with snapshot last") || err == nil {
		t.Errorf("%d %s", code, errs)
	}
}

// The clock of the machine that asks may be wrong, and it may lack the key, or have one where the nodes have none. A cut that was too late would make the snapshot the newest for as long, and have nodes forget deletions
// that it lacks; one of another key no node takes.
func TestCreateIsOfTheNodes(t *testing.T) {
	environ := map[string]string{"KAI_BACKUP_KEY": base64.StdEncoding.EncodeToString(make([]byte, backup.KeySize))}
	for _, key := range []string{"theirs", ""} {
		dir, now := usedDirectory(t), time.Now().UTC().Add(-time.Hour)
		server := httptest.NewServer(web.Handler(source{status: console.Status{Now: now, Cluster: console.Cluster{ID: "c", Name: "kai", Partitions: 4}, Backup: &console.Backup{URL: "file://" + dir, Key: key}}}))
		defer server.Close()
		if code, _, errs := command(t, environ, nil, "backup", "create", "--name", "one", "--url", "file://"+dir, "--admin", server.Listener.Addr().String(), "--wait", "1ms"); code != exitFailure {
			t.Fatalf("%d %s", code, errs)
		}
		b, err := node.OpenBucket(t.Context(), node.Config{}, "file://"+dir, false)
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		if all, err := backup.List(t.Context(), b); err != nil || len(all) != 1 || !all[0].Cut.Equal(now) || all[0].Key != key {
			t.Errorf("%+v, %v; want %v and key %q", all, err, now, key)
		}
	}
}

func TestCreateTwice(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	const twice = "kai: snapshot \"one\" already exists: choose another --name\n"
	for bucket, said := range map[string]string{
		"file://" + dir: twice,
		"s3://other": "warning: node n1 uses s3://other, not file://" + dir +
			"; unless these are the same bucket, no node will take this snapshot\n" + twice,
	} {
		server := httptest.NewServer(web.Handler(source{status: console.Status{NodeID: "n1", Cluster: console.Cluster{ID: "c", Name: "kai", Partitions: 4}, Backup: &console.Backup{URL: bucket}}}))
		defer server.Close()
		code, _, errs := command(t, nil, nil, "backup", "create", "--name", "one", "--url", "file://"+dir, "--admin", server.Listener.Addr().String())
		if code != exitFailure || errs != said {
			t.Errorf("%d %s", code, errs)
		}
	}
}

// few is a backup.Source of one record in each partition, of which two are more than one request.
type few struct{ backup.NoChangeIndex }

func (few) Sums(_ context.Context, p int) ([]uint64, error) {
	sums := make([]uint64, archive.Leaves)
	sums[p] = uint64(p + 1)
	return sums, nil
}

func (few) Records(_ context.Context, p int, leaves []int, yield func(backup.Record) error, _ func() error) error {
	key := []byte(keyOf(p))
	r := record.Record{Kind: record.Value, Value: make([]byte, 600<<10), CAS: 1, Version: 1, Ballot: record.Ballot{Epoch: 1, Stamp: 1}}
	return yield(backup.Record{Key: key, Value: record.Append(nil, key, &r), Leaf: p, Sum: uint64(p + 1)})
}

// keyOf is the key that few has in partition p.
func keyOf(p int) string {
	for i := 0; ; i++ {
		if key := fmt.Sprint("key", i); ring.PartitionOf(ring.Hash([]byte(key)), 4) == ring.Partition(p) {
			return key
		}
	}
}

// takeSnapshot puts a snapshot of 4 records into a directory.
func takeSnapshot(t *testing.T, dir, cluster, name string) {
	t.Helper()
	takeSnapshotTo(t, "file://"+dir, cluster, name)
}

func takeSnapshotTo(t *testing.T, url, cluster, name string) {
	t.Helper()
	b, err := node.OpenBucket(t.Context(), node.Config{}, url, true)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	s := backup.New(backup.Options{Bucket: b, Cluster: cluster, Node: "n1", Partitions: 4, Leaves: archive.Leaves, Source: few{}, Patience: time.Hour, Look: time.Second, Logger: slog.New(slog.DiscardHandler)})
	if _, err := s.Take(t.Context(), name, func(int) time.Duration { return 0 }); err != nil {
		t.Fatal(err)
	}
}

// A truncated pack has hundreds of tables, each of which misses as many bytes more.
func TestDamageIsALineAnObject(t *testing.T) {
	var faults []backup.Fault
	for p := range 300 {
		faults = append(faults, backup.Fault{Object: "b.kp", Partition: p, Err: fmt.Errorf("has 1000 bytes, not %d", 5000+p)})
	}
	faults = append(faults, backup.Fault{Object: "b.kp", Partition: 7, Err: errors.New("too short")}, backup.Fault{Object: "a.kp", Partition: 2, Err: errors.New("too long")})
	if got, want := damage(faults), []string{"a.kp: too long; partition 2", "b.kp: too short, and 300 more errors; partitions 0–299"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// Who sees that a snapshot cannot be read sees why, too.
func TestListSaysWhatIsWrong(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	takeSnapshot(t, dir, "c", "two")
	url := "file://" + dir
	if code, out, errs := command(t, nil, nil, "backup", "list", "--url", url); code != exitOK || strings.Contains(out, "cannot") {
		t.Fatalf("%d %s%s", code, out, errs)
	}
	if err := os.WriteFile(filepath.Join(dir, "snapshots", "two", "MANIFEST"), []byte("rubbish"), 0o600); err != nil {
		t.Fatal(err)
	}
	code, out, errs := command(t, nil, nil, "backup", "list", "--url", url)
	t.Log(out)
	if code != exitOK || !strings.Contains(out, "\ntwo cannot be read: ") || strings.Contains(out, "\none cannot") {
		t.Errorf("%d %s%s", code, out, errs)
	}
}

func TestBackupPrintsJSON(t *testing.T) {
	dir := t.TempDir()
	url := "file://" + dir
	takeSnapshot(t, dir, "c", "one")
	takeSnapshot(t, dir, "c", "two")
	ask := func(want int, into any, args ...string) {
		t.Helper()
		code, out, errs := command(t, nil, nil, append(append([]string{"backup"}, args...), "--url", url, "-o", "json")...)
		if code != want {
			t.Errorf("%v: exit code %d, %s", args, code, errs)
		}
		if err := json.Unmarshal([]byte(out), into); err != nil {
			t.Errorf("%v: %v in %q", args, err, out)
		}
	}
	var listed []catalog.Info
	if ask(exitOK, &listed, "list"); len(listed) != 2 || listed[1].Snapshot != "two" || listed[1].Records != 4 || listed[1].Parent != "one" {
		t.Errorf("%+v", listed)
	}
	var verified shownVerify
	if ask(exitOK, &verified, "verify", "one", "--read-data"); verified.Records != 4 || !verified.ReadData || verified.Faults == nil || len(verified.Faults) > 0 {
		t.Errorf("%+v", verified)
	}
	var pruned shownPrune
	if ask(exitOK, &pruned, "prune", "--keep", "1", "--dry-run"); len(pruned.Snapshots) != 1 || pruned.Snapshots[0] != "one" || !pruned.DryRun {
		t.Errorf("%+v", pruned)
	}
	// Of two clusters' snapshots none is the newest.
	takeSnapshot(t, dir, "other", "three")
	if code, _, errs := command(t, nil, nil, "backup", "show", "--url", url); code != exitUsage || !strings.Contains(errs, "three of cluster other") || !strings.Contains(errs, "two of cluster c") {
		t.Errorf("two clusters: %d %s", code, errs)
	}
	if ask(exitOK, &pruned, "prune", "--keep", "1", "--forget", "oth", "--dry-run"); !slices.Equal(pruned.Snapshots, []string{"one", "three"}) { // list shows how ids begin
		t.Errorf("%+v", pruned)
	}
	if code, _, errs := command(t, nil, nil, "backup", "prune", "--url", url, "--forget", "nobody"); code != exitFailure {
		t.Errorf("a cluster that is not there: %d %s", code, errs)
	}
	if ask(exitOK, &pruned, "prune", "--keep", "1", "--forget", "c"); len(pruned.Snapshots) != 2 || pruned.DryRun {
		t.Errorf("%+v", pruned)
	}
	packs, err := filepath.Glob(filepath.Join(dir, "packs", "*", "*.kp"))
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range packs {
		if err := os.Remove(p); err != nil {
			t.Fatal(err)
		}
	}
	if ask(exitFailure, &verified, "verify"); len(verified.Faults) == 0 || !strings.HasSuffix(verified.Faults[0].Object, ".kp") || verified.Faults[0].Error == "" {
		t.Errorf("%+v", verified.Faults)
	}
	// One line for each pack, however many partitions need it.
	code, out, errs := command(t, nil, nil, "backup", "verify", "--url", url)
	if code != exitFailure || strings.Count(out, "\n") != 2 || strings.Count(out, ".kp is missing; partitions 0–3\n") != 2 || !strings.Contains(errs, "2 objects are") {
		t.Errorf("%d %s%s", code, out, errs)
	}
}

// The snapshot that a generation began with stays beside its own as long as it lives: what is checked each week is the newest all the same.
func TestVerifyOfALaterGeneration(t *testing.T) {
	for _, lost := range []bool{false, true} {
		dir := t.TempDir()
		b, err := node.OpenBucket(t.Context(), node.Config{}, "file://"+dir, true)
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		takeSnapshot(t, dir, "c", "one")
		if _, err := backup.Seal(t.Context(), b, "kai", backup.Sealed{Generation: 1, Cluster: "c", Snapshot: "one", Lost: lost}); err != nil {
			t.Fatal(err)
		}
		for g, id := range []string{"c", "d"} {
			if _, err := backup.Found(t.Context(), b, backup.Founded{Name: "kai", Generation: uint32(g + 1), Cluster: id}); err != nil {
				t.Fatal(err)
			}
		}
		takeSnapshot(t, dir, "d", "two")
		if code, out, errs := command(t, nil, nil, "backup", "verify", "--url", "file://"+dir); code != exitOK || !strings.Contains(out, "snapshot two has no missing") {
			t.Errorf("lost: %v; %d %s%s", lost, code, out, errs)
		}
	}
}

// So it is where a generation was lost before it had a snapshot, as one whose nodes could not load what they were to begin with.
func TestVerifyAfterAGenerationWithoutSnapshots(t *testing.T) {
	dir := t.TempDir()
	b, err := node.OpenBucket(t.Context(), node.Config{}, "file://"+dir, true)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	takeSnapshot(t, dir, "c", "one")
	for g, id := range []string{"c", "d", "e"} {
		if _, err := backup.Found(t.Context(), b, backup.Founded{Name: "kai", Generation: uint32(g + 1), Cluster: id}); err != nil {
			t.Fatal(err)
		}
		if id == "e" {
			break
		}
		if _, err := backup.Seal(t.Context(), b, "kai", backup.Sealed{Generation: uint32(g + 1), Cluster: id, Snapshot: "one", Lost: id == "d"}); err != nil {
			t.Fatal(err)
		}
	}
	takeSnapshot(t, dir, "e", "two")
	if code, out, errs := command(t, nil, nil, "backup", "verify", "--url", "file://"+dir); code != exitOK || !strings.Contains(out, "snapshot two has no missing") {
		t.Errorf("%d %s%s", code, out, errs)
	}
}

// Who removes old snapshots by hand where a node runs keeps as many as the node does, unless he says how many.
func TestPruneKeepsWhatNodesKeep(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"one", "two", "three"} {
		takeSnapshot(t, dir, "c", name)
	}
	for _, c := range []struct {
		environ map[string]string
		args    []string
		said    string
	}{
		{nil, nil, "would remove 0 snapshots"},
		{map[string]string{"KAI_BACKUP_KEEP": "2"}, nil, "would remove 1 snapshot"},
		{map[string]string{"KAI_BACKUP_KEEP": "2"}, []string{"--keep", "1"}, "would remove 2 snapshots"},
	} {
		code, out, errs := command(t, c.environ, nil, append([]string{"backup", "prune", "--dry-run", "--url", "file://" + dir}, c.args...)...)
		if code != exitOK || !strings.Contains(out, c.said) || strings.Contains(out, "removed") {
			t.Errorf("%v %v: %d %s%s", c.environ, c.args, code, out, errs)
		}
	}
}

// A restore waits for what it has sent: the node may take its time.
func TestRestoreWaits(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	var restored, requests atomic.Int64
	allSent := make(chan struct{})
	l := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/api/restore" {
			_ = json.NewEncoder(w).Encode(console.Status{})
			return
		}
		body, err := io.ReadAll(r.Body)
		if requests.Add(1) == 2 {
			close(allSent)
		}
		select {
		case <-r.Context().Done():
			err = r.Context().Err()
		case <-allSent:
		}
		if err != nil {
			t.Error(err)
		}
		restored.Add(int64(len(body)))
		_ = json.NewEncoder(w).Encode(console.Restoration{Restored: 2})
	}))
	defer l.Close()
	code, out, errs := command(t, nil, nil, "backup", "restore", "--url", "file://"+dir, "--admin", l.Listener.Addr().String())
	if code != exitOK || !strings.Contains(out, "restored 4 of 4 records") || restored.Load() == 0 {
		t.Errorf("%d %s %s", code, out, errs)
	}
}
