//go:build linux

package e2e

import (
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"kai/node/internal/test/rig"
	"kai/node/internal/test/securetest"
)

// TestNoSecretLeaks uses right and wrong credentials on every port of a protected cluster that logs and traces
// everything, and then searches all that the nodes show, export and store.
func TestNoSecretLeaks(t *testing.T) {
	rig.Wanted(t)
	secrets := map[string]string{}
	secret := func(name string) string {
		raw := make([]byte, 32)
		_, _ = rand.Read(raw) // never fails
		secrets[name+" in bytes"], secrets[name+" in hexadecimal"] = string(raw), hex.EncodeToString(raw)
		secrets[name+" as a list"] = strings.Trim(fmt.Sprint(raw), "[]")
		secrets[name] = base64.RawStdEncoding.EncodeToString(raw)
		return secrets[name]
	}
	ca := securetest.NewCA(t)
	files := ca.Issue(t, "kai.internal")
	keyPEM, err := os.ReadFile(files.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(keyPEM)
	secrets["private key"], secrets["private key in bytes"] = strings.Fields(string(keyPEM))[4], string(block.Bytes)
	users, password := filepath.Join(t.TempDir(), "users"), secret("password")
	if err := os.WriteFile(users, []byte("app:"+password+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	collector := receive(t)
	c := prepare(t, 3, "KAI_QUORUM=2:2:2", "KAI_PARTITIONS=16", "KAI_DRAIN_TIMEOUT=0",
		"KAI_LOG_LEVEL=debug", "KAI_TRACE_RATIO=1",
		"OTEL_EXPORTER_OTLP_ENDPOINT="+collector.URL, "OTEL_BSP_SCHEDULE_DELAY=100",
		"KAI_CLUSTER_SECRET="+secret("cluster secret"), "KAI_AUTH_FILE="+users, "KAI_CLI_AUTH=app:"+password,
		"KAI_TLS_CERT_FILE="+files.CertFile, "KAI_TLS_KEY_FILE="+files.KeyFile,
		"KAI_ADMIN_TLS_CERT_FILE="+files.CertFile, "KAI_ADMIN_TLS_KEY_FILE="+files.KeyFile,
		"KAI_ADMIN_TOKEN="+secret("admin token"), "KAI_ADMIN_READ_TOKEN="+secret("read token"))
	c.Configure(2)
	a, b, stranger := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	stranger.Env = append(stranger.Env, "KAI_CLUSTER_SECRET="+secret("wrong cluster secret"))
	if err := errors.Join(a.Start(), b.Start(), a.AwaitReady(rig.Slow), b.AwaitReady(rig.Slow), stranger.Start()); err != nil {
		t.Fatal(err)
	}
	shown := map[string]string{}

	// The client port. Without authentication, a password arrives as the value of an ordinary set.
	for _, login := range []string{"app " + secret("wrong password"), password + " app", "app " + password} {
		rig.Eventually(t, rig.Slow, "the client port answers", func() error {
			conn, err := tls.Dial("tcp", a.Client(), &tls.Config{RootCAs: ca.Pool(), ServerName: "kai.internal"})
			if err != nil {
				return err
			}
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(rig.Slow))
			_, _ = fmt.Fprintf(conn, "set auth 0 0 %d\r\n%s\r\nset k 0 0 1\r\nv\r\nstats\r\nstats settings\r\nquit\r\n",
				len(login), login)
			var replies strings.Builder
			_, _ = io.Copy(&replies, conn) // a refusal may end with a reset
			shown["memcache replies"] += replies.String()
			if got := replies.String(); got == "" || strings.HasPrefix(got, "STORED\r\nSTORED") != (login == "app "+password) {
				return fmt.Errorf("replies %q", got)
			}
			return nil
		})
	}

	// The peer and gossip ports.
	impostor := &tls.Config{Certificates: []tls.Certificate{files.TLS}, InsecureSkipVerify: true}
	if conn, err := tls.Dial("tcp", a.IP+":11212", impostor); err == nil {
		defer conn.Close()
	}
	admin := adminClientOf(t, ownEnvironment(a))
	rig.Eventually(t, rig.Slow, "the peer and gossip ports have refused someone", func() error {
		_, metrics := fetchAdmin(t, admin, "/metrics")
		for _, name := range []string{"kai_peer_handshakes_refused_total", "kai_gossip_refused_total"} {
			if !strings.Contains(metrics, "\n"+name+" ") || strings.Contains(metrics, "\n"+name+" 0\n") {
				return errors.New(name + " is 0")
			}
		}
		return nil
	})

	// The admin port, also with tokens where they do not belong.
	wrong := append(ownEnvironment(a), "KAI_ADMIN_TOKEN="+secret("wrong token"))
	shown["a refused command"] = expectExit(t, 4, "does not accept", wrong, "drain --undo")
	shown["an audited command"] = expectExit(t, 0, "", ownEnvironment(a), "drain --undo")
	misplaced := "/api/status?access_token=" + secrets["admin token"]
	if status, _ := fetchAdmin(t, adminClientOf(t, wrong), misplaced); status != http.StatusUnauthorized {
		t.Errorf("a token in the query: %d", status)
	}
	for _, command := range []string{"config", "config -o json", "status", "trace sampled"} {
		shown["kai "+command] = expectExit(t, 0, "", ownEnvironment(a), command)
	}
	for _, path := range []string{
		"/readyz", "/metrics", "/api/session", "/api/status", "/api/config", "/api/ring", "/api/requests?class=sampled",
		"/api/requests/cluster", "/api/health", "/api/nodes", "/api/events", "/api/keys/top", "/api/keys/inspect?key=auth",
		"/debug/pprof/cmdline", "/debug/pprof/goroutine?debug=2", "/debug/pprof/heap?debug=1",
	} {
		status, body := fetchAdmin(t, admin, path)
		if shown[path] = body; status != http.StatusOK {
			t.Errorf("%s: %d %s", path, status, body)
		}
	}
	_, shown["the stranger's status"] = fetchAdmin(t, adminClientOf(t, ownEnvironment(stranger)), "/api/status")

	// A broken user file is reported without its contents.
	if err := os.WriteFile(users, []byte(secret("line without a user")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, rig.Slow, "the broken file is reported", func() error {
		_, status := fetchAdmin(t, admin, "/api/status")
		if shown["status with a broken file"] = status; !strings.Contains(status, `"error": "KAI_AUTH_FILE`) {
			return errors.New(status)
		}
		return nil
	})

	for _, n := range c.Nodes {
		if err := n.Stop(); err != nil {
			t.Error(err)
		}
		shown["the log of node "+n.Name] = n.Logged()
		if err := filepath.WalkDir(n.Data, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.Type().IsRegular() {
				shown[path], err = readStart(path)
			}
			return err
		}); err != nil {
			t.Error(err)
		}
	}
	collector.mu.Lock()
	defer collector.mu.Unlock()
	for _, span := range collector.spans {
		encoded, _ := proto.Marshal(span.Span)
		shown["spans"] += string(encoded) + fmt.Sprint(span.resource)
	}
	shown["exported metrics"] = fmt.Sprint(collector.metrics)
	if log := a.Logged(); shown["spans"] == "" || !strings.Contains(log, `"DEBUG"`) || !strings.Contains(log, `"audit"`) {
		t.Error("there are no spans, debug lines or audit lines to search")
	}
	for place, text := range shown {
		for name, value := range secrets {
			if strings.Contains(text, value) {
				t.Errorf("the %s is in %s", name, place)
			}
		}
	}
}

// readStart returns the first MiB of a file, because the store preallocates large ones.
func readStart(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	start, err := io.ReadAll(io.LimitReader(f, 1<<20))
	return string(start), err
}
