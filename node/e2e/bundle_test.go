//go:build linux

package e2e

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
	"kai/node/internal/test/securetest"
)

// readBundle returns the files of an archive, with the profiles decompressed.
func readBundle(t *testing.T, path string) map[string]string {
	t.Helper()
	must := func(data []byte, err error) []byte {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	gunzip := func(data []byte) ([]byte, error) {
		r, err := gzip.NewReader(bytes.NewReader(data))
		if err != nil {
			return nil, err
		}
		return io.ReadAll(r)
	}
	files := map[string]string{}
	for archive := tar.NewReader(bytes.NewReader(must(gunzip(must(os.ReadFile(path)))))); ; {
		header, err := archive.Next()
		if err == io.EOF {
			return files
		}
		data, readErr := io.ReadAll(archive)
		if data = must(data, errors.Join(err, readErr)); strings.HasSuffix(header.Name, ".pprof") {
			data = must(gunzip(data))
		}
		files[header.Name] = string(data)
	}
}

// TestBundle plants secrets, keys and values in a protected cluster, and finds none of them in its bundles.
func TestBundle(t *testing.T) {
	rig.Wanted(t)
	planted := map[string]string{}
	plant := func(name, text string) string {
		planted[name], planted[name+" in hexadecimal"] = text, hex.EncodeToString([]byte(text))
		planted[name+" in base64"] = base64.RawStdEncoding.EncodeToString([]byte(text))
		return text
	}
	secret := func(name string) string {
		raw := make([]byte, 32)
		_, _ = rand.Read(raw) // never fails
		plant(name+" as bytes", string(raw))
		return plant(name, base64.StdEncoding.EncodeToString(raw))
	}
	files := securetest.NewCA(t).Issue(t, "kai.internal")
	dir, password := t.TempDir(), secret("password")
	users := filepath.Join(dir, "users")
	keyPEM, err := os.ReadFile(files.KeyFile)
	if err := errors.Join(err, os.WriteFile(users, []byte("app:"+password+"\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	plant("private key", strings.Fields(string(keyPEM))[4])
	c := prepare(t, 3, "KAI_PARTITIONS=16", "KAI_TRACE_RATIO=1", "KAI_BACKUP_URL=file://"+filepath.Join(dir, "bucket"),
		"KAI_BACKUP_KEY="+secret("backup key"), "KAI_CLUSTER_SECRET="+secret("cluster secret"),
		"KAI_AUTH_FILE="+users, "KAI_CLI_AUTH=app:"+password,
		"KAI_ADMIN_TLS_CERT_FILE="+files.CertFile, "KAI_ADMIN_TLS_KEY_FILE="+files.KeyFile,
		"KAI_ADMIN_TOKEN="+secret("admin token"), "KAI_ADMIN_READ_TOKEN="+secret("read token"),
		"OTEL_EXPORTER_OTLP_HEADERS=authorization="+plant("collector token", rand.Text()))
	c.found()
	env := ownEnvironment(c.Nodes[0])
	key, value := plant("key", rand.Text()), plant("value", rand.Text())
	use := func() { // in an outage these fail, which leaves other traces
		for _, command := range []string{"set " + key + " " + value, "set " + key + " " + value + " --ttl 1h",
			"get " + key, "key inspect " + key, "key top"} {
			runWith(t, env, strings.Fields(command)...)
		}
	}
	expectExit(t, 0, "", env, "set "+key+" "+value)
	expectExit(t, 0, "is complete", env, "backup create")

	check := func(name, summary string, nodes int) {
		t.Helper()
		use()
		path := filepath.Join(dir, name)
		expectExit(t, 0, summary, env, "doctor --bundle "+path)
		found := map[string]int{}
		for file, text := range readBundle(t, path) {
			if text != "" {
				found[filepath.Base(file)]++
			}
			for what, secret := range planted {
				if strings.Contains(file+text, secret) {
					t.Errorf("%s: %s holds the %s", name, file, what)
				}
			}
		}
		for _, file := range strings.Fields("status.json settings.json metrics.txt events.json health.json " +
			"goroutine.pprof heap.pprof cpu.pprof") {
			if found[file] != nodes {
				t.Errorf("%s: %d nodes have %s, want %d", name, found[file], file, nodes)
			}
		}
	}
	check("healthy.tar.gz", "from 3 of 3 nodes", 3)
	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	check("outage.tar.gz", "from 1 of 3 nodes", 1)
}
