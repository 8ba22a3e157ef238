//go:build linux

package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// sessionsPerSite is enough for every node to get some, if a client hashes its keys over the nodes.
const sessionsPerSite = 20

// TestClientsKeepSessions runs a site with each framework's settings from docs/clients.md, behind the balancer of
// docs/load-balancers.md. Users keep visiting during a rolling restart, and every visit must be counted. The balancer
// must also not swallow a write on a connection that was idle meanwhile.
func TestClientsKeepSessions(t *testing.T) {
	clientsBuild(t)
	delay := strings.TrimSpace(printed(t, "load-balancers.md", "sh"))
	c := prepare(t, 3, "KAI_EXPIRATION=true", delay)
	c.nodes[1].env = append(slices.Clone(c.nodes[1].env), "KAI_ERRORS=close") // the recipes must work in both modes
	c.found().mustServe()
	front := startPrintedBalancer(t, c)

	pooled := startProbes(t, []library{pymemcacheDefaults})
	inEach(t, pooled, func(p *libraryProbe) error {
		_, err := p.connect(p.key("restart"), front+":11311", p.timeout())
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
	for _, n := range c.nodes {
		t.Logf("restarting node %s", n.name)
		if err := n.end(syscall.SIGTERM, slow); err != nil {
			t.Fatal(err)
		}
		awaitVisits(t, sites)
		c.again()
		eventually(t, slow, "the node has its replicas", func() error { return c.balanced(3 * 1024) })
	}
	awaitVisits(t, sites)
	writeOnOldConnections(t, c.nodes[0], pooled, "restart")
}

// startPrintedBalancer runs the balancer of docs/load-balancers.md for up to three nodes, and returns its IP address.
func startPrintedBalancer(t *testing.T, c *cluster) (front string) {
	front = strings.TrimSuffix(c.nodes[0].ip, ".1") + ".200"
	// Only the hosts differ from the manual.
	host := func(i int) string { return c.nodes[i%len(c.nodes)].ip + ":" }
	hosts := strings.NewReplacer("bind :", "bind "+front+":", "kai-1:", host(0), "kai-2:", host(1), "kai-3:", host(2))
	balancer := savedRecipe(t, hosts.Replace(printed(t, "load-balancers.md", "haproxy")))
	startServer(t, front+":11211", "haproxy", "-db", "-f", balancer)
	return front
}

// TestClientsSeeErrorsThroughTheBalancer reads keys of which a third have lost their only replica. The nodes reset the
// connection in the place of each error, and the balancer must not turn that into what libmemcached takes for a miss.
func TestClientsSeeErrorsThroughTheBalancer(t *testing.T) {
	const keys = 60
	all := slices.DeleteFunc(libraries(clientsBuild(t)), func(l library) bool {
		return l.name != "PHP memcached" && l.name != "pylibmc"
	})
	c := start(t, 3, "KAI_QUORUM=1:1:1", "KAI_ERRORS=close")
	front, probes := startPrintedBalancer(t, c), startProbes(t, all)
	// onNewConnections runs a command for each key, and counts the answers.
	onNewConnections := func(p *libraryProbe, verb string, args ...any) (map[string]int, error) {
		answers := map[string]int{}
		for i := range keys {
			key := p.key(fmt.Sprint("balanced", i))
			if _, err := p.expect("ok", "open", key, front+":11211", longTimeout); err != nil {
				return nil, err
			}
			answer, _, err := p.ask(append([]any{verb, key}, args...)...)
			if err != nil {
				return nil, err
			}
			answers[answer]++
		}
		return answers, nil
	}
	inEach(t, probes, func(p *libraryProbe) error {
		if answers, err := onNewConnections(p, "set", "value"); answers["stored"] != keys {
			return fmt.Errorf("the sets are answered with %v (error: %v)", answers, err)
		}
		return nil
	})
	c.nodes[2].kill()
	inEach(t, probes, func(p *libraryProbe) error {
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
		return savedRecipe(t, strings.ReplaceAll(printed(t, "clients.md", language), "kai:", ip+":"))
	}
	django, rails, php, laravel := ip+":8001", ip+":8002", ip+":8003", ip+":8004"
	startServer(t, django, "/usr/bin/python3", "clients/django_site.py", recipe("python"), django)
	startServer(t, rails, "ruby", "clients/rails_site.rb", recipe("ruby"), rails)
	startServer(t, php, "php", "-q", "-c", recipe("ini"), "-S", php, "clients/php_site.php")
	startServer(t, laravel, "env", "RECIPE="+recipe("php"), "SERVER="+ip+":11211",
		"php", "-q", "-S", laravel, "clients/laravel_site.php")
	return []*site{{name: "Django", addr: django}, {name: "Rails", addr: rails}, {name: "PHP", addr: php},
		{name: "Laravel", addr: laravel}}
}

// savedRecipe returns the path of a new file with the text.
func savedRecipe(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "recipe")
	replaceFile(t, path, text)
	return path
}

// printed returns the only code block of a language on a page of the manual.
func printed(t *testing.T, page, language string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../docs", page))
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?ms)^ *```"+language+"\n(.*?)^ *```$").FindAllSubmatch(text, -1)
	if len(blocks) != 1 {
		t.Fatalf("%s has %d blocks of %s, want 1", page, len(blocks), language)
	}
	return string(blocks[0][1])
}

// startServer runs a command until the test ends, and waits until it listens on addr.
func startServer(t *testing.T, addr string, command ...string) {
	t.Helper()
	var output strings.Builder
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr = &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait() // the end of the context has killed it
		if text := output.String(); t.Failed() {
			t.Logf("---- output of %s\n%s", command[0], text[max(0, len(text)-3000):])
		}
	})
	eventually(t, slow, command[0]+" listens", func() error {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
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
		users[i] = &http.Client{Jar: jar, Timeout: slow, Transport: &http.Transport{DisableKeepAlives: true}}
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
		eventually(t, 2*slow, "the users of "+s.name+" visit", func() error {
			if got := s.rounds.Load(); got < want {
				return fmt.Errorf("%d rounds, want %d", got, want)
			}
			return nil
		})
	}
}
