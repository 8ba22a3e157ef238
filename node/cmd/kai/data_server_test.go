package main

import (
	"context"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/node"
	"kai/node/internal/test/securetest"
)

// runDataNode runs a node until the test ends, and returns its environment.
func runDataNode(t *testing.T, settings map[string]string) map[string]string {
	t.Helper()
	return runLoggingNode(t, settings, slog.DiscardHandler)
}

func runLoggingNode(t *testing.T, settings map[string]string, log slog.Handler) map[string]string {
	t.Helper()
	listeners, err := node.ListenLoopback()
	if err != nil {
		t.Fatal(err)
	}
	environ := listeners.Environ()
	environ["KAI_DATA_DIR"], environ["KAI_PARTITIONS"], environ["KAI_DURABILITY"] = t.TempDir(), "4", "interval"
	maps.Copy(environ, settings)
	c, err := node.Load(environ)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ready, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		ended <- node.Run(ctx, c, node.Options{
			Logger: slog.New(log), Listeners: listeners, Ready: func() { close(ready) },
		})
	}()
	select {
	case <-ready:
	case err := <-ended:
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(); <-ended })
	return environ
}

func textFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestDataCommandsWithCredentials(t *testing.T) {
	ca := securetest.NewCA(t)
	server, client := ca.Issue(t, "127.0.0.1"), ca.Issue(t, "app")
	expired := ca.IssueUntil(t, time.Now().Add(-time.Hour), "app")
	const auth = "app: hunter2 #'x' "
	local := runDataNode(t, map[string]string{
		"KAI_TLS_CERT_FILE": server.CertFile, "KAI_TLS_KEY_FILE": server.KeyFile, "KAI_TLS_CLIENT_CA_FILE": ca.CertFile,
		"KAI_AUTH_FILE": textFile(t, auth+"\ncart:hunter3\nprefix cart cart:\n"),
	})
	protected, open := local["KAI_LISTEN"], runDataNode(t, nil)["KAI_LISTEN"]
	type env = map[string]string
	right := env{
		"KAI_CLI_AUTH": auth, "KAI_CLI_TLS_CA_FILE": ca.CertFile,
		"KAI_CLI_TLS_CERT_FILE": client.CertFile, "KAI_CLI_TLS_KEY_FILE": client.KeyFile,
	}
	noCert := env{"KAI_CLI_TLS_CERT_FILE": "", "KAI_CLI_TLS_KEY_FILE": ""}
	noTLS := env{"KAI_CLI_TLS_CERT_FILE": "", "KAI_CLI_TLS_KEY_FILE": "", "KAI_CLI_TLS_CA_FILE": ""}
	cart := env{"KAI_CLI_AUTH": "", "KAI_CLI_AUTH_FILE": textFile(t, "\ufeffcart:hunter3\r\n")}
	local["KAI_CLI_TLS_CA_FILE"] = ""
	impostor := maps.Clone(local)
	impostor["KAI_TLS_CERT_FILE"] = client.CertFile
	records := textFile(t, `{"key":"cart:1","value":"two"}`+"\n")
	on := " --server " + protected
	for _, c := range []struct {
		changes env
		args    string
		code    int
		output  string
	}{
		{nil, "set a one" + on, exitOK, ""},
		{nil, "import " + records + on, exitOK, "stored 1 record"},
		{local, "get a", exitOK, "one"},
		{impostor, "get a", exitFailure, "not the one in KAI_TLS_CERT_FILE"},
		{cart, "export" + on, exitOK, `{"key":"cart:1","value":"two"`},
		{cart, "get a" + on, exitDenied, "prefixes"},
		{env{"KAI_CLI_AUTH": ""}, "set a b" + on, exitDenied, "no credential was given"},
		{env{"KAI_CLI_AUTH": ""}, "keys" + on, exitDenied, "KAI_CLI_AUTH"},
		{env{"KAI_CLI_AUTH": ""}, "import " + records + on, exitDenied, "KAI_CLI_AUTH"},
		{env{"KAI_CLI_AUTH": "app:hunter4"}, "delete a" + on, exitDenied, "authentication failure"},
		{env{"KAI_CLI_AUTH": "hunter2"}, "get a" + on, exitUsage, "USER:PASSWORD"},
		{noCert, "keys" + on, exitDenied, "KAI_CLI_TLS_CERT_FILE"},
		{env{"KAI_CLI_TLS_CERT_FILE": expired.CertFile, "KAI_CLI_TLS_KEY_FILE": expired.KeyFile}, "get a" + on,
			exitDenied, "expired certificate"},
		{noTLS, "get a" + on, exitDenied, "tls://"},
		{env{"KAI_CLI_TLS_CA_FILE": ""}, "get a --server tls://" + protected, exitFailure, "KAI_CLI_TLS_CA_FILE"},
		{nil, "get a --server " + open, exitFailure, "without TLS"},
		{nil, "get a --server unix:kai.sock", exitUsage, "unix:./kai.sock"},

		// A server without users must not store the login.
		{noTLS, "set b one --server " + open, exitOK, ""},
		{noTLS, "get auth --server " + open, exitFailure, "not found"},
		{nil, "import --from-memcached " + open + on, exitOK, "stored 1 record"},
		{nil, "import --from-memcached tls://" + protected + " --from-auth-file " + cart["KAI_CLI_AUTH_FILE"] +
			" --server " + strings.Replace(protected, "127.0.0.1", "[::ffff:127.0.0.1]", 1), exitOK, "stored 1 record"},
		{nil, "delete a" + on, exitOK, ""},
	} {
		environ := maps.Clone(right)
		maps.Copy(environ, c.changes)
		code, out, errs := command(t, environ, nil, strings.Fields(c.args)...)
		if said := out + errs; code != c.code || !strings.Contains(said, c.output) || strings.Contains(said, "hunter") {
			t.Errorf("kai %s: exit %d, want %d and %q:\n%s", c.args, code, c.code, c.output, said)
		}
	}
}

func TestDataCommandsAcceptAServerName(t *testing.T) {
	ca := securetest.NewCA(t)
	serve := func(name string) string {
		files := ca.Issue(t, name)
		settings := map[string]string{"KAI_TLS_CERT_FILE": files.CertFile, "KAI_TLS_KEY_FILE": files.KeyFile}
		return runDataNode(t, settings)["KAI_LISTEN"]
	}
	named, addressed := serve("kai.internal"), serve("127.0.0.1")
	for _, c := range []struct {
		server, name, authority string
		code                    int
		output                  string
	}{
		{named, "kai.internal", ca.CertFile, exitOK, ""},
		{addressed, "kai.internal", ca.CertFile, exitOK, ""},
		{named, "", ca.CertFile, exitFailure, "KAI_CLI_TLS_NAME"},
		{named, "other.internal", ca.CertFile, exitFailure, "not other.internal"},
		{named, "kai.internal", "", exitFailure, "unknown authority"},
		{named, "tls://kai.internal", ca.CertFile, exitUsage, "not a DNS name"},
	} {
		environ := map[string]string{"KAI_CLI_TLS_NAME": c.name, "KAI_CLI_TLS_CA_FILE": c.authority}
		code, _, errs := command(t, environ, nil, "set", "a", "b", "--server", c.server)
		if code != c.code || !strings.Contains(errs, c.output) {
			t.Errorf("%+v: exit %d: %s", c, code, errs)
		}
	}
}

func TestBrokenClientFilesAreConfigurationErrors(t *testing.T) {
	environ := map[string]string{"KAI_AUTH_FILE": textFile(t, "app:hunter2\nreadonly app\n")}
	for _, name := range []string{"node", "config"} {
		code, _, errs := command(t, environ, nil, name)
		if code != exitUsage || !strings.Contains(errs, "KAI_AUTH_FILE: line 2") || strings.Contains(errs, "hunter") {
			t.Errorf("kai %s: exit %d: %s", name, code, errs)
		}
	}
}
