package main

import (
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/backup"
	"kai/backup/buckettest"
	"kai/node"
	"kai/node/console"
)

// restores is the admin address of a node of a cluster, which takes what is restored.
func restores(t *testing.T, c console.Cluster) string {
	return restoresTo(t, console.Status{Cluster: c, Backup: &console.Backup{}})
}

func restoresTo(t *testing.T, st console.Status) string {
	l := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/restore" {
			_ = json.NewEncoder(w).Encode(console.Restoration{Restored: 4})
			return
		}
		_ = json.NewEncoder(w).Encode(st)
	}))
	t.Cleanup(l.Close)
	return l.Listener.Addr().String()
}

// A node that hangs keeps its connections: who restored through one waited for ever.
func TestRestoreThroughANodeThatHangs(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	hangs := make(chan struct{})
	hang := sync.OnceFunc(func() { close(hangs) })
	l := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/restore" {
			hang()
		}
		select {
		case <-hangs:
			_, _ = io.Copy(io.Discard, r.Body) // else its end is not heard of
			<-r.Context().Done()
		default:
			_ = json.NewEncoder(w).Encode(console.Status{Cluster: console.Cluster{ID: "other"}})
		}
	}))
	defer l.Close()
	code, _, errs := command(t, nil, nil, "backup", "restore", "--url", "file://"+dir, "--admin", l.Listener.Addr().String(), "--timeout", "100ms")
	if code != exitFailure || !strings.Contains(errs, "has not responded for 1.2s") {
		t.Errorf("%d %s", code, errs)
	}
}

// A generation that began with a snapshot knows nothing of what was deleted before: an earlier generation's snapshot would bring it back.
func TestRestoreOfAnEarlierGeneration(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	takeSnapshot(t, dir, "c", "two")
	takeSnapshot(t, dir, "stranger", "three")
	b, err := node.OpenBucket(t.Context(), node.Config{}, "file://"+dir, true)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	for g, id := range []string{"c", "d", "e"} {
		if _, err := backup.Found(t.Context(), b, backup.Founded{Name: "kai", Generation: uint32(g + 1), Cluster: id}); err != nil {
			t.Fatal(err)
		}
		if id == "e" {
			break
		}
		if _, err := backup.Seal(t.Context(), b, "kai", backup.Sealed{Generation: uint32(g + 1), Cluster: id, Snapshot: "two"}); err != nil {
			t.Fatal(err)
		}
	}
	admin := restores(t, console.Cluster{ID: "e", Name: "kai", Generation: 3})
	for _, c := range []struct {
		args []string
		code int
	}{{[]string{"one"}, exitUsage}, {[]string{"one", "--older"}, exitOK}, {[]string{"three"}, exitOK}} {
		code, _, errs := command(t, nil, nil, append([]string{"backup", "restore", "--url", "file://" + dir, "--admin", admin}, c.args...)...)
		if code != c.code || code != exitOK && !strings.Contains(errs, "--older") {
			t.Errorf("%v: %d %s", c.args, code, errs)
		}
	}
}

// A snapshot whose manifest is damaged is the newest all the same: nodes may have forgotten deletions since it was complete, and what was written before it is not in an older one.
// (Who checked the newest each week, without a name, was told that an older one is whole.)
func TestDamagedNewestSnapshot(t *testing.T) {
	for documents, why := range map[string]string{"MANIFEST": "two is newer", "MANIFEST BEGIN": "two may be newer than one"} {
		dir := t.TempDir()
		url := "file://" + dir
		takeSnapshot(t, dir, "c", "one")
		takeSnapshot(t, dir, "c", "two")
		for _, name := range strings.Fields(documents) {
			if err := os.WriteFile(filepath.Join(dir, "snapshots", "two", name), []byte("rubbish"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		founded(t, url, backup.Founded{Name: "kai", Generation: 1, Cluster: "c"})
		admin := restores(t, console.Cluster{ID: "c", Name: "kai", Generation: 1})
		for _, c := range []struct {
			args []string
			code int
			said string
		}{
			{[]string{"verify"}, exitFailure, "two, cannot be read"},
			{[]string{"show"}, exitFailure, "two, cannot be read"},
			{[]string{"restore"}, exitFailure, "two, cannot be read"},
			{[]string{"restore", "one"}, exitUsage, why},
			{[]string{"restore", "one", "--older"}, exitOK, ""},
			{[]string{"seal", "--lost", "--confirm", "kai"}, exitFailure, "two, cannot be read"},
			{[]string{"seal", "--lost", "--confirm", "kai", "one", "--wait", "1ms"}, exitOK, ""},
		} {
			args := append([]string{"backup"}, c.args...)
			if c.args[0] == "restore" {
				args = append(args, "--admin", admin)
			}
			if code, _, errs := command(t, nil, nil, append(args, "--url", url)...); code != c.code || !strings.Contains(errs, c.said) {
				t.Errorf("%s damaged, %v: %d %s", documents, c.args, code, errs)
			}
		}
	}
}

// Who wants one key back hears if the snapshot does not have it: it may be misspelt, or an older one be needed.
func TestRestoreOfNoKey(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	admin := restores(t, console.Cluster{ID: "c"})
	for key, want := range map[string]int{keyOf(1): exitOK, "kye1": exitFailure} {
		code, _, errs := command(t, nil, nil, "backup", "restore", "--url", "file://"+dir, "--admin", admin, "--key", key)
		if code != want || code != exitOK && !strings.Contains(errs, `no key "kye1"`) {
			t.Errorf("%s: %d %s", key, code, errs)
		}
	}
}

// Of a snapshot that is not whole no generation could begin, and its nodes would wait for ever.
func TestNoGenerationBeginsWithLostPacks(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	b := founded(t, "file://"+dir, backup.Founded{Name: "kai", Generation: 1, Cluster: "c"})
	if err := os.RemoveAll(filepath.Join(dir, "packs")); err != nil {
		t.Fatal(err)
	}
	code, _, errs := command(t, nil, nil, "backup", "seal", "--lost", "--confirm", "kai", "--wait", "0", "--url", "file://"+dir)
	if sealed, err := backup.SealOf(t.Context(), b, "kai", 1); code != exitFailure || !strings.Contains(errs, "one cannot be read in full") || sealed != nil || err != nil {
		t.Errorf("%d %s; %+v, %v", code, errs, sealed, err)
	}
}

// founded is the bucket at url, in which f has been founded.
func founded(t *testing.T, url string, f backup.Founded) *backup.Bucket {
	t.Helper()
	b, err := node.OpenBucket(t.Context(), node.Config{}, url, true)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	if _, err := backup.Found(t.Context(), b, f); err != nil {
		t.Fatal(err)
	}
	return b
}

// A copy of the bucket may lag behind, a newer snapshot have been removed since it was damaged, and nodes without a bucket go by none: deletions may be forgotten that the
// newest snapshot here does not have.
func TestRestoreWhereDeletionsMayBeForgotten(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	later := time.Now().Add(time.Hour)
	for _, b := range []*console.Backup{nil, {Newest: &later}} {
		admin := restoresTo(t, console.Status{Cluster: console.Cluster{ID: "c"}, Backup: b})
		for _, c := range []struct {
			args []string
			code int
		}{{nil, exitUsage}, {[]string{"--older"}, exitOK}} {
			code, _, errs := command(t, nil, nil, append([]string{"backup", "restore", "--url", "file://" + dir, "--admin", admin}, c.args...)...)
			if code != c.code || code != exitOK && !strings.Contains(errs, "--older") {
				t.Errorf("%+v, %v: %d %s", b, c.args, code, errs)
			}
		}
	}
}

// Who may only read the bucket can practise a restore, and restore into any cluster but that of the snapshot, whose nodes may forget deletions meanwhile.
func TestWhoMayOnlyRead(t *testing.T) {
	address := buckettest.S3(t)
	takeSnapshotTo(t, address, "c", "one")
	whole, endpoint, _ := strings.Cut(address, "&endpoint=")
	server, err := url.Parse(endpoint)
	if err != nil {
		t.Fatal(err)
	}
	behind := httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(server)
		r.Out.Host = r.In.Host // it is signed
	}}
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			w.WriteHeader(http.StatusForbidden)
			_, _ = io.WriteString(w, "<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>")
			return
		}
		behind.ServeHTTP(w, r)
	}))
	defer front.Close()
	address = whole + "&endpoint=" + front.URL
	own, other := restores(t, console.Cluster{ID: "c"}), restores(t, console.Cluster{ID: "d"})
	for _, c := range []struct {
		args []string
		code int
	}{
		{[]string{"drill", "--dir", t.TempDir()}, exitOK},
		{[]string{"restore", "--admin", other}, exitOK},
		{[]string{"restore", "--admin", own}, exitFailure},
		{[]string{"restore", "--admin", own, "--older"}, exitOK},
		{[]string{"restore", "--admin", own, "--key", keyOf(1), "--overwrite"}, exitOK},
	} {
		code, _, errs := command(t, nil, node.Run, append(append([]string{"backup"}, c.args...), "--url", address)...)
		if code != c.code || code != exitOK && !strings.Contains(errs, "--older") {
			t.Errorf("%v: %d %s", c.args, code, errs)
		}
	}
}

// The newest snapshot may have been completed after what is missing was lost, or deleted. Who restores it then must not take it for done.
func TestRestoreThatBringsNothingBack(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	l := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/restore" {
			_ = json.NewEncoder(w).Encode(console.Restoration{Newer: 2})
			return
		}
		_ = json.NewEncoder(w).Encode(console.Status{Cluster: console.Cluster{ID: "c"}, Backup: &console.Backup{}})
	}))
	defer l.Close()
	code, out, errs := command(t, nil, nil, "backup", "restore", "--url", "file://"+dir, "--admin", l.Listener.Addr().String())
	if code != exitOK || !strings.Contains(out, "nothing to restore") || !strings.Contains(out, "--missing") {
		t.Errorf("%d %s%s", code, out, errs)
	}
}

// After a total loss new nodes wait, and know what for: who restores into them hears it.
func TestRestoreIntoNodesThatWait(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	admin := restoresTo(t, console.Status{NodeID: "n1", Reasons: []string{"being founded", "let the next generation begin: kai backup seal --lost"}})
	if code, _, errs := command(t, nil, nil, "backup", "restore", "--url", "file://"+dir, "--admin", admin); code != exitFailure || !strings.Contains(errs, "kai backup seal --lost") {
		t.Errorf("%d %s", code, errs)
	}
}

// With a key set, an unencrypted snapshot may be forged. Every command that reads data names the option that accepts it.
func TestSnapshotFromBeforeTheKey(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	founded(t, "file://"+dir, backup.Founded{Name: "kai", Generation: 1, Cluster: "c"})
	environ := map[string]string{"KAI_BACKUP_KEY": base64.StdEncoding.EncodeToString(make([]byte, backup.KeySize))}
	const option = "--allow-unauthenticated"
	for _, args := range [][]string{
		{"backup", "verify", "--read-data"},
		{"backup", "restore", "--admin", restores(t, console.Cluster{ID: "c"})},
		{"backup", "drill", "--dir", t.TempDir()},
		{"backup", "seal", "--lost", "--confirm", "kai", "--wait", "0"},
	} {
		args = append(args, "--url", "file://"+dir)
		if code, _, errs := command(t, environ, node.Run, args...); code != exitFailure || !strings.Contains(errs, option) {
			t.Errorf("%v: %d %s", args, code, errs)
		}
		if code, _, errs := command(t, environ, node.Run, append(args, option)...); code != exitOK {
			t.Errorf("%v %s: %d %s", args, option, code, errs)
		}
	}
}
