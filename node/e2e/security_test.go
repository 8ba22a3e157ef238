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
	"kai/node/internal/test/rig"
	"kai/node/internal/test/securetest"
)

func keygen(t *testing.T) string {
	t.Helper()
	rig.Wanted(t)
	out, err := exec.Command(os.Getenv("KAI_E2E_BIN"), "keygen").Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(out))
}

// awaitWhole waits until every node sees all others alive and has links to them.
func (c *cluster) awaitWhole(token string) {
	c.T.Helper()
	for _, n := range c.Nodes {
		rig.Eventually(c.T, rig.Slow, "node "+n.Name+" is connected to all others", func() error {
			var s console.Status
			err := n.AdminGet("/api/status", token, &s)
			if err == nil && (!s.Ready || len(s.Links) != len(c.Nodes)-1 ||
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
func serveWhile(t *testing.T, nodes []*rig.Node, served *atomic.Int64, change func()) {
	var probes sync.WaitGroup
	defer probes.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, n := range nodes {
		probes.Go(func() {
			cl, err := rig.Dial(n.Client())
			if err != nil {
				t.Errorf("node %s: %v", n.Name, err)
				return
			}
			defer cl.Close()
			for i := 0; ctx.Err() == nil; i++ {
				key := fmt.Sprintf("probe-%s-%d", n.Name, i%32)
				value := strings.Repeat(fmt.Sprintf("%07d,", i), 1+i%8/7*20_000)
				stored, _ := cl.Do(rig.Command{Verb: "set", Key: key, Value: value})
				read, _ := cl.Do(rig.Command{Verb: "get", Key: key})
				if stored.Word != "STORED" || read.Value != value {
					t.Errorf("node %s did not serve: set %q, get %q", n.Name, stored.Word+stored.Why, read.Word+read.Why)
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
func logIn(ca securetest.CA, password string) rig.Greeting {
	return func(nc net.Conn) (net.Conn, error) {
		conn := tls.Client(nc, &tls.Config{RootCAs: ca.Pool(), ServerName: "kai"})
		_ = conn.SetDeadline(time.Now().Add(rig.Patience))
		cl := rig.Client{Conn: conn, In: bufio.NewReader(conn)}
		if r, _ := cl.Do(rig.Command{Verb: "set", Key: "auth", Value: "app " + password}); r.Word != "STORED" {
			return nil, fmt.Errorf("authentication: %s", r.Why)
		}
		return conn, nil
	}
}

// TestProtectRunningCluster takes a cluster of the released build to protection on every port and then rotates its
// secret, by rolling restarts under load. Nodes that are not being restarted serve every request.
func TestProtectRunningCluster(t *testing.T) {
	released := rig.Released(t)
	c := prepare(t, 3, "KAI_PARTITIONS=64")
	for _, n := range c.Nodes {
		n.Bin = released
	}
	c.found().awaitWhole("")
	base := c.Nodes[0].Env
	l := c.load(rig.Seed(t), c.Nodes...)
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
		for i, n := range c.Nodes {
			from := l.History.Now()
			serveWhile(t, slices.Concat(c.Nodes[:i], c.Nodes[i+1:]), served, func() {
				if err := n.Stop(); err != nil {
					t.Fatal(err)
				}
				n.Bin, n.Env = "", slices.Concat(base, settings, []string{"KAI_ADMIN_TOKEN=" + token,
					"KAI_TLS_CERT_FILE=" + certificate.CertFile, "KAI_TLS_KEY_FILE=" + certificate.KeyFile,
					"KAI_AUTH_FILE=" + users})
				c.MustStart(n)
				c.awaitWhole(token)
				l.advance(t, enough)
			})
			l.History.Fault(from, "node %s restarts for step %s", n.Name, name)
		}
		t.Logf("step %s: %.1f s, %d probes served", name, time.Since(began).Seconds(), served.Load())
	}
	const secret = "KAI_CLUSTER_SECRET="
	roll("accept", secret+old, "KAI_CLUSTER_TLS_MODE=accept", "KAI_TLS_MODE=optional", "KAI_AUTH_MODE=optional")
	for _, n := range c.Nodes {
		rig.Greetings.Store(n.Client(), logIn(ca, password))
		t.Cleanup(func() { rig.Greetings.Delete(n.Client()) })
	}
	roll("send", secret+old, "KAI_CLUSTER_TLS_MODE=send")
	roll("require", secret+old)
	roll("old,new", secret+old+","+next)
	roll("new,old", secret+next+","+old)
	roll("new", secret+next)
	l.verify(t, c)

	for _, n := range c.Nodes {
		var status console.Status
		var settings json.RawMessage
		err := errors.Join(n.AdminGet("/api/status", token, &status), n.AdminGet("/api/config", token, &settings))
		if err != nil {
			t.Fatal(err)
		}
		for _, port := range status.Security.Ports {
			if !port.Protected {
				t.Errorf("node %s: the %s port is not protected", n.Name, port.Name)
			}
		}
		if err := n.AdminGet("/api/status", "", &status); err == nil {
			t.Errorf("node %s serves its status without a token", n.Name)
		}
		shown := fmt.Sprintf("%s %s %+v", n.Logged(), settings, status)
		for _, hidden := range []string{old, next, token, password} {
			if strings.Contains(shown, hidden[:16]) {
				t.Errorf("node %s shows a secret", n.Name)
			}
		}
		if strings.Contains(shown, "refused gossip") || strings.Contains(shown, `"WARN","msg":"peer refused"`) {
			t.Errorf("node %s refused another during a step", n.Name)
		}
	}
}

// TestNodesWithoutTheSecretStayOut restarts a member, and starts empty nodes, with a wrong secret and with none.
func TestNodesWithoutTheSecretStayOut(t *testing.T) {
	c := start(t, 3, "KAI_PARTITIONS=64", "KAI_CLUSTER_SECRET="+keygen(t))
	c.awaitWhole("")
	member := c.Nodes[2]
	for _, wrong := range []struct{ secret, link string }{
		{keygen(t), "a KAI_CLUSTER_SECRET that this node does not have"}, {"", "has no KAI_CLUSTER_SECRET"},
	} {
		member.Kill()
		empty := c.Add()
		for _, n := range []*rig.Node{member, empty} {
			before := len(n.Logged())
			if err := n.Start("KAI_CLUSTER_SECRET="+wrong.secret, "KAI_BOOTSTRAP_EXPECT=1",
				"KAI_DISCOVERY=static:"+c.Nodes[0].Gossip()); err != nil {
				t.Fatal(err)
			}
			rig.Eventually(t, rig.Slow, "node "+n.Name+" names the secret as its problem", func() error {
				ready, why := n.Readyz()
				if ready || !strings.Contains(why, "KAI_CLUSTER_SECRET") || !strings.Contains(n.Logged()[before:], `"ERROR"`) {
					return fmt.Errorf("ready %t: %s", ready, why)
				}
				return nil
			})
		}
		rig.Eventually(t, rig.Slow, "the other nodes say why the link is down", func() error {
			var s console.Status
			err := c.Nodes[0].AdminGet("/api/status", "", &s)
			if !slices.ContainsFunc(s.Links, func(l console.Link) bool { return strings.Contains(l.Detail, wrong.link) }) ||
				len(s.Nodes) != 3 {
				return fmt.Errorf("%d nodes, links %+v, %v", len(s.Nodes), s.Links, err)
			}
			return nil
		})
		if refused, err := c.Nodes[0].Metric("kai_gossip_refused_total"); refused == 0 {
			t.Errorf("no refused gossip was counted: %v", err)
		}
		empty.Kill()
		c.Nodes = c.Nodes[:3]
	}
	member.Kill()
	c.MustStart(member)
	c.awaitWhole("")
	c.MustServe()
}

// TestDoctorFindsAMistypedSecret covers the first step of turning protection on, in which no link uses the secret.
func TestDoctorFindsAMistypedSecret(t *testing.T) {
	c := prepare(t, 3, "KAI_PARTITIONS=16", "KAI_CLUSTER_TLS_MODE=accept", "KAI_CLUSTER_SECRET="+keygen(t))
	odd := c.Nodes[2]
	odd.Env = append(slices.Clone(odd.Env), "KAI_CLUSTER_SECRET="+keygen(t))
	c.found().awaitWhole("")
	rig.Eventually(t, rig.Slow, "kai doctor names the node", func() error {
		f := rig.FindingOf(c.awaitDoctor(c.Nodes[0], 0, console.Healthy, "settings_differ"), "settings_differ")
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
	for _, n := range c.Nodes {
		files = ca.Issue(t, "kai.internal")
		n.Env = append(slices.Clone(n.Env),
			"KAI_CLUSTER_TLS_CERT_FILE="+files.CertFile, "KAI_CLUSTER_TLS_KEY_FILE="+files.KeyFile)
	}
	c.found().MustServe()
	a, b := c.Nodes[0], c.Nodes[1]

	// A node does not load a certificate that has expired, so this one has to expire in use.
	var expires time.Time
	rig.Eventually(t, rig.Slow, "the short-lived certificate is in use", func() error {
		if strings.Contains(b.Logged(), "reloaded a file") {
			return nil
		}
		if time.Now().After(expires) {
			expires = time.Now().Add(5 * time.Second)
			ca.IssueUntil(t, expires, "kai.internal").CopyTo(t, files)
		}
		return errors.New("not reloaded")
	})
	time.Sleep(time.Until(expires))
	a.Kill() // established links outlast their certificates
	if err := a.Start(); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, rig.Slow, "the expired certificate is refused", func() error {
		var s console.Status
		err := a.AdminGet("/api/status", "", &s)
		if len(s.Links) != 1 || !strings.Contains(s.Links[0].Detail, "certificate expired at") {
			return fmt.Errorf("links %+v, %v", s.Links, err)
		}
		if refused, err := a.Metric("kai_peer_handshakes_refused_total"); refused == 0 {
			return fmt.Errorf("no refused handshake was counted: %v", err)
		}
		return nil
	})
	ca.Issue(t, "kai.internal").CopyTo(t, files)
	c.awaitWhole("")
	c.MustServe()
}
