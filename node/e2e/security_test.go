//go:build linux

package e2e

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/test/securetest"
)

func keygen(t *testing.T) string {
	t.Helper()
	wanted(t)
	out, err := exec.Command(os.Getenv("KAI_E2E_BIN"), "keygen").Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(out))
}

// awaitWhole waits until every node sees all others alive and has links to them.
func (c *cluster) awaitWhole(token string) {
	c.t.Helper()
	for _, n := range c.nodes {
		eventually(c.t, slow, "node "+n.name+" is connected to all others", func() error {
			var s console.Status
			err := n.adminGet("/api/status", token, &s)
			if err == nil && (!s.Ready || len(s.Links) != len(c.nodes)-1 ||
				slices.ContainsFunc(s.Links, func(l console.Link) bool { return !l.Up }) ||
				slices.ContainsFunc(s.Nodes, func(o console.Node) bool { return !o.Alive })) {
				err = fmt.Errorf("reasons %q, links %+v, nodes %+v", s.Reasons, s.Links, s.Nodes)
			}
			return err
		})
	}
}

// serveWhile requires the nodes to serve every request while change runs, and counts the requests in served. It mixes
// small and large values, which take different connections between nodes.
func serveWhile(t *testing.T, nodes []*node, served *atomic.Int64, change func()) {
	var probes sync.WaitGroup
	defer probes.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, n := range nodes {
		probes.Go(func() {
			cl, err := dial(n.client())
			if err != nil {
				t.Errorf("node %s: %v", n.name, err)
				return
			}
			defer cl.close()
			for i := 0; ctx.Err() == nil; i++ {
				key := fmt.Sprintf("probe-%s-%d", n.name, i%32)
				value := strings.Repeat(fmt.Sprintf("%07d,", i), 1+i%8/7*20_000)
				stored, _ := cl.do(command{verb: "set", key: key, value: value})
				read, _ := cl.do(command{verb: "get", key: key})
				if stored.word != "STORED" || read.value != value {
					t.Errorf("node %s did not serve: set %q, get %q", n.name, stored.word+stored.why, read.word+read.why)
					return
				}
				served.Add(2)
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	change()
}

// logIn returns a greeting that starts TLS and authenticates as the user app.
func logIn(ca securetest.CA, password string) greeting {
	return func(nc net.Conn) (net.Conn, error) {
		conn := tls.Client(nc, &tls.Config{RootCAs: ca.Pool(), ServerName: "kai"})
		_ = conn.SetDeadline(time.Now().Add(patience))
		cl := client{nc: conn, in: bufio.NewReader(conn)}
		if r, _ := cl.do(command{verb: "set", key: "auth", value: "app " + password}); r.word != "STORED" {
			return nil, fmt.Errorf("authentication: %s", r.why)
		}
		return conn, nil
	}
}

// TestProtectRunningCluster takes a cluster of the released build to protection on every port and then rotates its
// secret, by rolling restarts under load. Nodes that are not being restarted serve every request.
func TestProtectRunningCluster(t *testing.T) {
	released := older(t, firstRelease)
	c := prepare(t, 3, "KAI_PARTITIONS=64")
	for _, n := range c.nodes {
		n.bin = released
	}
	c.found().awaitWhole("")
	base := c.nodes[0].env
	l := c.load(seed(t), c.nodes...)
	l.advance(t, enough)

	old, next, token, password := keygen(t), keygen(t), keygen(t), keygen(t)
	ca, users := securetest.NewCA(t), filepath.Join(t.TempDir(), "users")
	certificate := ca.Issue(t, "kai")
	if err := os.WriteFile(users, []byte("app:"+password+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	roll := func(name string, settings ...string) {
		t.Helper()
		began, served := time.Now(), new(atomic.Int64)
		for i, n := range c.nodes {
			from := l.h.now()
			serveWhile(t, slices.Concat(c.nodes[:i], c.nodes[i+1:]), served, func() {
				if err := n.stop(); err != nil {
					t.Fatal(err)
				}
				n.bin, n.env = "", slices.Concat(base, settings, []string{"KAI_ADMIN_TOKEN=" + token,
					"KAI_TLS_CERT_FILE=" + certificate.CertFile, "KAI_TLS_KEY_FILE=" + certificate.KeyFile,
					"KAI_AUTH_FILE=" + users})
				c.mustStart(n)
				c.awaitWhole(token)
				l.advance(t, enough)
			})
			l.h.fault(from, "node %s restarts for step %s", n.name, name)
		}
		t.Logf("step %s: %.1f s, %d probes served", name, time.Since(began).Seconds(), served.Load())
	}
	const secret = "KAI_CLUSTER_SECRET="
	roll("accept", secret+old, "KAI_CLUSTER_TLS_MODE=accept", "KAI_TLS_MODE=optional", "KAI_AUTH_MODE=optional")
	for _, n := range c.nodes {
		greetings.Store(n.client(), logIn(ca, password))
		t.Cleanup(func() { greetings.Delete(n.client()) })
	}
	roll("send", secret+old, "KAI_CLUSTER_TLS_MODE=send")
	roll("require", secret+old)
	roll("old,new", secret+old+","+next)
	roll("new,old", secret+next+","+old)
	roll("new", secret+next)
	l.verify(t, c)

	for _, n := range c.nodes {
		var status console.Status
		var settings json.RawMessage
		err := errors.Join(n.adminGet("/api/status", token, &status), n.adminGet("/api/config", token, &settings))
		if err != nil {
			t.Fatal(err)
		}
		for _, port := range status.Security.Ports {
			if !port.Protected {
				t.Errorf("node %s: the %s port is not protected", n.name, port.Name)
			}
		}
		if err := n.adminGet("/api/status", "", &status); err == nil {
			t.Errorf("node %s serves its status without a token", n.name)
		}
		shown := fmt.Sprintf("%s %s %+v", n.logged(), settings, status)
		for _, hidden := range []string{old, next, token, password} {
			if strings.Contains(shown, hidden[:16]) {
				t.Errorf("node %s shows a secret", n.name)
			}
		}
		if strings.Contains(shown, "refused gossip") || strings.Contains(shown, `"WARN","msg":"peer refused"`) {
			t.Errorf("node %s refused another during a step", n.name)
		}
	}
}

// TestNodesWithoutTheSecretStayOut restarts a member, and starts empty nodes, with a wrong secret and with none.
func TestNodesWithoutTheSecretStayOut(t *testing.T) {
	c := start(t, 3, "KAI_PARTITIONS=64", "KAI_CLUSTER_SECRET="+keygen(t))
	c.awaitWhole("")
	member := c.nodes[2]
	for _, wrong := range []struct{ secret, link string }{
		{keygen(t), "a KAI_CLUSTER_SECRET that this node does not have"}, {"", "has no KAI_CLUSTER_SECRET"},
	} {
		member.kill()
		empty := c.add()
		for _, n := range []*node{member, empty} {
			before := len(n.logged())
			if err := n.start("KAI_CLUSTER_SECRET="+wrong.secret, "KAI_BOOTSTRAP_EXPECT=1",
				"KAI_DISCOVERY=static:"+c.nodes[0].gossip()); err != nil {
				t.Fatal(err)
			}
			eventually(t, slow, "node "+n.name+" names the secret as its problem", func() error {
				ready, why := n.readyz()
				if ready || !strings.Contains(why, "KAI_CLUSTER_SECRET") || !strings.Contains(n.logged()[before:], `"ERROR"`) {
					return fmt.Errorf("ready %t: %s", ready, why)
				}
				return nil
			})
		}
		eventually(t, slow, "the other nodes say why the link is down", func() error {
			var s console.Status
			err := c.nodes[0].adminGet("/api/status", "", &s)
			if !slices.ContainsFunc(s.Links, func(l console.Link) bool { return strings.Contains(l.Detail, wrong.link) }) ||
				len(s.Nodes) != 3 {
				return fmt.Errorf("%d nodes, links %+v, %v", len(s.Nodes), s.Links, err)
			}
			return nil
		})
		if refused, err := c.nodes[0].metric("kai_gossip_refused_total"); refused == 0 {
			t.Errorf("no refused gossip was counted: %v", err)
		}
		empty.kill()
		c.nodes = c.nodes[:3]
	}
	member.kill()
	c.mustStart(member)
	c.awaitWhole("")
	c.mustServe()
}

// TestDoctorFindsAMistypedSecret covers the first step of turning protection on, in which no link uses the secret.
func TestDoctorFindsAMistypedSecret(t *testing.T) {
	c := prepare(t, 3, "KAI_PARTITIONS=16", "KAI_CLUSTER_TLS_MODE=accept", "KAI_CLUSTER_SECRET="+keygen(t))
	odd := c.nodes[2]
	odd.env = append(slices.Clone(odd.env), "KAI_CLUSTER_SECRET="+keygen(t))
	c.found().awaitWhole("")
	eventually(t, slow, "kai doctor names the node", func() error {
		f := findingOf(c.awaitDoctor(c.nodes[0], 0, console.Healthy, "settings_differ"), "settings_differ")
		if f.Summary != "KAI_CLUSTER_SECRET differs between nodes" || len(f.Nodes) != 1 || len(f.Details) != 2 {
			return fmt.Errorf("%+v", f)
		}
		return nil
	})
}

// TestOwnAuthority runs a cluster on an operator's certificates, one of which expires and is renewed in place.
func TestOwnAuthority(t *testing.T) {
	ca := securetest.NewCA(t)
	c := prepare(t, 2, "KAI_PARTITIONS=64", "KAI_QUORUM=2:2:2", "KAI_GOSSIP_KEY="+keygen(t), "KAI_DRAIN_TIMEOUT=0s",
		"KAI_CLUSTER_TLS_CA_FILE="+ca.CertFile, "KAI_CLUSTER_TLS_NAME=kai.internal")
	var files securetest.Certificate
	for _, n := range c.nodes {
		files = ca.Issue(t, "kai.internal")
		n.env = append(slices.Clone(n.env),
			"KAI_CLUSTER_TLS_CERT_FILE="+files.CertFile, "KAI_CLUSTER_TLS_KEY_FILE="+files.KeyFile)
	}
	c.found().mustServe()
	a, b := c.nodes[0], c.nodes[1]

	// A node does not load a certificate that has expired, so this one has to expire in use.
	var expires time.Time
	eventually(t, slow, "the short-lived certificate is in use", func() error {
		if strings.Contains(b.logged(), "reloaded a file") {
			return nil
		}
		if time.Now().After(expires) {
			expires = time.Now().Add(5 * time.Second)
			ca.IssueUntil(t, expires, "kai.internal").CopyTo(t, files)
		}
		return errors.New("not reloaded")
	})
	time.Sleep(time.Until(expires))
	a.kill() // established links outlast their certificates
	if err := a.start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, slow, "the expired certificate is refused", func() error {
		var s console.Status
		err := a.adminGet("/api/status", "", &s)
		if len(s.Links) != 1 || !strings.Contains(s.Links[0].Detail, "certificate expired at") {
			return fmt.Errorf("links %+v, %v", s.Links, err)
		}
		if refused, err := a.metric("kai_peer_handshakes_refused_total"); refused == 0 {
			return fmt.Errorf("no refused handshake was counted: %v", err)
		}
		return nil
	})
	ca.Issue(t, "kai.internal").CopyTo(t, files)
	c.awaitWhole("")
	c.mustServe()
}
