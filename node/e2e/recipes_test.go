//go:build linux

package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// sessionsPerSite is enough for every node to get some, if a client hashes its keys over the nodes.
const sessionsPerSite = 20

// TestClientsKeepSessions runs a site with each framework's settings from docs/clients.md, behind the balancer of
// docs/load-balancers.md. Users keep visiting during a rolling restart, and every visit must be counted. The balancer
// must also not swallow a write on a connection that was idle meanwhile.
func TestClientsKeepSessions(t *testing.T) {
	clientsBuild(t)
	delay := strings.TrimSpace(rig.Printed(t, "load-balancers.md", "sh"))
	c := prepare(t, 3, "KAI_EXPIRATION=true", delay)
	c.Nodes[1].Env = append(slices.Clone(c.Nodes[1].Env), "KAI_ERRORS=close") // the recipes must work in both modes
	c.found().MustServe()
	front := startPrintedBalancer(t, c)

	pooled := rig.StartProbes(t, []rig.Library{pymemcacheDefaults})
	inEach(t, pooled, func(p *rig.LibraryProbe) error {
		_, err := p.Connect(p.Key("restart"), front+":11311", p.Timeout())
		return err
	})
	sites := startSites(t, front)
	ctx, cancel := context.WithCancel(t.Context())
	var browsing sync.WaitGroup
	defer browsing.Wait()
	defer cancel()
	for _, s := range sites {
		browsing.Go(func() { s.browse(ctx, t) })
	}
	awaitVisits(t, sites)
	for _, n := range c.Nodes {
		t.Logf("restarting node %s", n.Name)
		if err := n.End(syscall.SIGTERM, rig.Slow); err != nil {
			t.Fatal(err)
		}
		awaitVisits(t, sites)
		c.Again()
		rig.Eventually(t, rig.Slow, "the node has its replicas", func() error { return c.Balanced(3 * 1024) })
	}
	awaitVisits(t, sites)
	writeOnOldConnections(t, c.Nodes[0], pooled, "restart")
}

// startPrintedBalancer runs the balancer of docs/load-balancers.md for up to three nodes, and returns its IP address.
func startPrintedBalancer(t *testing.T, c *cluster) (front string) {
	front = strings.TrimSuffix(c.Nodes[0].IP, ".1") + ".200"
	// Only the hosts differ from the manual.
	host := func(i int) string { return c.Nodes[i%len(c.Nodes)].IP + ":" }
	hosts := strings.NewReplacer("bind :", "bind "+front+":", "kai-1:", host(0), "kai-2:", host(1), "kai-3:", host(2))
	balancer := rig.SavedRecipe(t, hosts.Replace(rig.Printed(t, "load-balancers.md", "haproxy")))
	rig.StartServer(t, front+":11211", "haproxy", "-db", "-f", balancer)
	return front
}

// TestClientsSeeErrorsThroughTheBalancer reads keys of which a third have lost their only replica. The nodes reset the
// connection in the place of each error, and the balancer must not turn that into what libmemcached takes for a miss.
func TestClientsSeeErrorsThroughTheBalancer(t *testing.T) {
	const keys = 60
	all := slices.DeleteFunc(rig.Libraries(clientsBuild(t)), func(l rig.Library) bool {
		return l.Name != "PHP memcached" && l.Name != "pylibmc"
	})
	c := start(t, 3, "KAI_QUORUM=1:1:1", "KAI_ERRORS=close")
	front, probes := startPrintedBalancer(t, c), rig.StartProbes(t, all)
	// onNewConnections runs a command for each key, and counts the answers.
	onNewConnections := func(p *rig.LibraryProbe, verb string, args ...any) (map[string]int, error) {
		answers := map[string]int{}
		for i := range keys {
			key := p.Key(fmt.Sprint("balanced", i))
			if _, err := p.Expect("ok", "open", key, front+":11211", rig.LongTimeout); err != nil {
				return nil, err
			}
			answer, _, err := p.Ask(append([]any{verb, key}, args...)...)
			if err != nil {
				return nil, err
			}
			answers[answer]++
		}
		return answers, nil
	}
	inEach(t, probes, func(p *rig.LibraryProbe) error {
		if answers, err := onNewConnections(p, "set", "value"); answers["stored"] != keys {
			return fmt.Errorf("the sets are answered with %v (error: %v)", answers, err)
		}
		return nil
	})
	c.Nodes[2].Kill()
	inEach(t, probes, func(p *rig.LibraryProbe) error {
		if answers, err := onNewConnections(p, "get"); answers["miss"] > 0 || answers["error"] == 0 {
			return fmt.Errorf("the gets are answered with %v (error: %v)", answers, err)
		}
		return nil
	})
}

// startSites runs a site with each framework's settings from docs/clients.md. They listen on ip, and find Kai there.
func startSites(t *testing.T, ip string) []*site {
	t.Helper()
	recipe := func(language string) string {
		return rig.SavedRecipe(t, strings.ReplaceAll(rig.Printed(t, "clients.md", language), "kai:", ip+":"))
	}
	django, rails, php, laravel := ip+":8001", ip+":8002", ip+":8003", ip+":8004"
	rig.StartServer(t, django, "/usr/bin/python3", "clients/django_site.py", recipe("python"), django)
	rig.StartServer(t, rails, "ruby", "clients/rails_site.rb", recipe("ruby"), rails)
	rig.StartServer(t, php, "php", "-q", "-c", recipe("ini"), "-S", php, "clients/php_site.php")
	rig.StartServer(t, laravel, "env", "RECIPE="+recipe("php"), "SERVER="+ip+":11211",
		"php", "-q", "-S", laravel, "clients/laravel_site.php")
	return []*site{{name: "Django", addr: django}, {name: "Rails", addr: rails}, {name: "PHP", addr: php},
		{name: "Laravel", addr: laravel}}
}

// site is a web server that answers with the number of visits in the caller's session.
type site struct {
	name, addr string
	rounds     atomic.Int64 // in a round, each user visits once
}

// browse lets the users visit in turn until ctx ends. A user who gets an error or a wrong count fails the test.
func (s *site) browse(ctx context.Context, t *testing.T) {
	users := map[int]*http.Client{}
	for i := range sessionsPerSite {
		jar, _ := cookiejar.New(nil) // never fails
		users[i] = &http.Client{Jar: jar, Timeout: rig.Slow, Transport: &http.Transport{DisableKeepAlives: true}}
	}
	for ; ctx.Err() == nil; s.rounds.Add(1) {
		want := strconv.FormatInt(s.rounds.Load()+1, 10)
		for i, user := range users {
			if got := s.visit(user); got != want {
				t.Errorf("%s: visit %s of user %d got %.100q", s.name, want, i, got)
				delete(users, i)
			}
		}
		time.Sleep(10 * time.Millisecond) // no busy loop once all users have failed
	}
	t.Logf("%s kept %d of %d sessions, for %d visits each", s.name, len(users), sessionsPerSite, s.rounds.Load())
}

// visit returns the page, or a description of the failure.
func (s *site) visit(user *http.Client) string {
	reply, err := user.Get("http://" + s.addr + "/")
	if err != nil {
		return err.Error()
	}
	defer func() { _ = reply.Body.Close() }()
	body, err := io.ReadAll(reply.Body)
	if err != nil || reply.StatusCode != http.StatusOK {
		return fmt.Sprintf("%s (%v): %s", reply.Status, err, body)
	}
	return string(body)
}

// awaitVisits waits until every user has made a visit that began after the call.
func awaitVisits(t *testing.T, sites []*site) {
	t.Helper()
	for _, s := range sites {
		want := s.rounds.Load() + 2
		rig.Eventually(t, 2*rig.Slow, "the users of "+s.name+" visit", func() error {
			if got := s.rounds.Load(); got < want {
				return fmt.Errorf("%d rounds, want %d", got, want)
			}
			return nil
		})
	}
}
