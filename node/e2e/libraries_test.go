//go:build linux

package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
	"kai/node/internal/test/securetest"
)

// TestClients runs the programs in ./clients against three nodes. Each gets the nodes' addresses as its arguments.
// Their timeouts are above KAI_REQUEST_TIMEOUT, as docs/clients.md requires.
func TestClients(t *testing.T) {
	build := clientsBuild(t)
	c := start(t, 3, "KAI_EXPIRATION=true", "KAI_FLUSH_ALL=true")
	c.MustServe()
	c.awaitUpgraded()
	var servers []string
	for _, n := range c.Nodes {
		servers = append(servers, n.Client())
	}
	for _, program := range [][]string{
		{"python", "/usr/bin/python3", "clients/python_libraries.py"},
		{"django", "/usr/bin/python3", "clients/django_cache.py"},
		{"php", "php", "-d", "zend.assertions=1", "clients/php_libraries.php"},
		{"php sessions", "php", "clients/php_session.php"},
		{"ruby", "ruby", "clients/ruby_dalli.rb"},
		{"rails", "ruby", "clients/rails_cache.rb"},
		{"perl", "/usr/bin/perl", "clients/perl_libraries.pl"},
		{"java", "java", "-cp", build + ":/usr/share/java/spymemcached.jar", "Spymemcached"},
		{"node", "node", filepath.Join(build, "node_libraries.js")},
		{"go", filepath.Join(build, "gomemcache")},
		{"go meta", filepath.Join(build, "gomemcache-meta")},
	} {
		runClient(t, program[0], "ok ", append(program[1:], servers...)...)
	}
	for _, protocol := range []string{"-a", "-b"} {
		runClient(t, "memccapable "+protocol, "All tests passed", "memccapable", "-h", c.Nodes[0].IP, "-t", "10", protocol)
	}
}

// TestClientsWithCredentials runs real clients with TLS, if they have it, and with the text login or SASL.
func TestClientsWithCredentials(t *testing.T) {
	build := clientsBuild(t)
	c := prepare(t, 1, "KAI_PARTITIONS=16")
	n, ca := c.Nodes[0], securetest.NewCA(t)
	cert, users := ca.Issue(t, n.IP), filepath.Join(t.TempDir(), "users")
	rig.ReplaceFile(t, users, "app:right\nprefix app app:\n")
	startAlone(t, n, "KAI_AUTH_FILE="+users, "KAI_TLS_CERT_FILE="+cert.CertFile, "KAI_TLS_KEY_FILE="+cert.KeyFile,
		"KAI_TLS_MODE=optional") // libmemcached, spymemcached and memjs have no TLS
	for _, program := range [][]string{
		{"python", "/usr/bin/python3", "clients/python_secure.py"},
		{"ruby", "ruby", "clients/ruby_secure.rb"},
		{"go", filepath.Join(build, "gomemcache-secure")},
		{"php", "php", "-d", "zend.assertions=1", "clients/php_secure.php"},
		{"java", "java", "-cp", build + ":/usr/share/java/spymemcached.jar", "SpymemcachedSasl"},
		{"node", "node", filepath.Join(build, "node_secure.js")},
	} {
		runClient(t, program[0], "ok ", append(program[1:], n.Client(), ca.CertFile)...)
	}
}

func clientsBuild(t *testing.T) string {
	build := os.Getenv("KAI_E2E_CLIENTS")
	if build == "" {
		t.Skip("SKIPPED: make clients installs the client libraries and runs this test")
	}
	return build
}

// runClient runs a program as a subtest, which passes if the program succeeds and prints success.
func runClient(t *testing.T, name, success string, command ...string) {
	t.Run(name, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*rig.Slow)
		defer cancel()
		out, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput()
		if t.Logf("\n%s", out); err != nil || !strings.Contains(string(out), success) {
			t.Errorf("%s failed: %v", strings.Join(command, " "), err)
		}
	})
}
