//go:build linux

package e2e

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/cookiejar"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"kai/node/internal/test/rig"
)

// pymemcacheDefaults sends its writes with noreply, so only a failing send can tell it of a stop.
var pymemcacheDefaults = rig.Library{Name: "pymemcache", Defaults: true,
	Command: []string{"/usr/bin/python3", "clients/python_probe.py", "pymemcache"}}

// prepareSleeper returns a node with the settings of docs/sleep-and-wake.md, a directory as its bucket, and an idle
// time of a second.
func prepareSleeper(t *testing.T, env ...string) *cluster {
	t.Helper()
	c := prepare(t, 1)
	recipe := rig.Printed(t, "sleep-and-wake.md", "ini")
	recipe = regexp.MustCompile(`s3://.*`).ReplaceAllLiteralString(recipe, "file://"+t.TempDir())
	c.Nodes[0].Env = slices.Concat(strings.Fields(recipe),
		[]string{"KAI_IDLE_STOP=1s", "KAI_PARTITIONS=16", "KAI_REQUEST_TIMEOUT=30s"}, env)
	return c
}

// holdSocket opens the node's client port on its behalf, as systemd does.
func holdSocket(n *rig.Node, t *testing.T) {
	t.Helper()
	listener, err := net.Listen("tcp", n.Client())
	if err != nil {
		t.Fatal(err)
	}
	n.PassSocket(t, listener.(*net.TCPListener))
}

// activator starts a node on an empty disk for each connection that finds it asleep.
type activator struct {
	t     *testing.T
	exits atomic.Int32
	stop  func() // also stops the node
}

func startActivator(t *testing.T, n *rig.Node) *activator {
	a := &activator{t: t}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- n.Activate(ctx, &a.exits) }()
	a.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(a.stop)
	return a
}

// awaitSleep waits until the node has exited at least once since the call, or is not running.
func (a *activator) awaitSleep(n *rig.Node) {
	a.t.Helper()
	before := a.exits.Load()
	rig.Eventually(a.t, rig.Slow, "the node falls asleep", func() error {
		if _, running := n.Running(); running && a.exits.Load() == before {
			return fmt.Errorf("node %s is running", n.Name)
		}
		return nil
	})
}

// TestClientsAcrossStops lets every library write on a connection that it has kept through a restart or a sleep, and
// send requests to a node that is waking.
func TestClientsAcrossStops(t *testing.T) {
	all := append(rig.Libraries(clientsBuild(t)), pymemcacheDefaults)
	c := prepareSleeper(t)
	n, probes := c.Nodes[0], rig.StartProbes(t, all)
	connectAll := func(purpose string) {
		inEach(t, probes, func(p *rig.LibraryProbe) error {
			_, err := p.Connect(p.Key(purpose), n.Client(), p.Timeout())
			return err
		})
	}

	startAlone(t, n, "KAI_IDLE_STOP=0")
	for _, purpose := range []string{"read", "overwrite", "restart"} {
		connectAll(purpose)
	}
	c.stopTogether(n)
	startAlone(t, n, "KAI_IDLE_STOP=0")
	afterRestart := writeOnOldConnections(t, n, probes, "restart")

	c.stopTogether(n)
	holdSocket(n, t)
	supervisor := startActivator(t, n)
	connectAll("sleep")
	supervisor.awaitSleep(n)
	supervisor.stop()
	wakeEmpty(t, n)
	afterSleep := writeOnOldConnections(t, n, probes, "sleep")
	if afterSleep != afterRestart {
		t.Errorf("after a restart:\n%safter a sleep:\n%s", afterRestart, afterSleep)
	}
	matchManual(t, "sleep-and-wake.md", afterSleep)
	for _, p := range probes {
		p.Stop()
	}

	t.Run("a read during a wake", func(t *testing.T) {
		duringWake(c.in(t), rig.Libraries(clientsBuild(t)), "read", "old", func(p *rig.LibraryProbe) error {
			_, err := p.Expect("hit old", "get", p.Key("read"))
			return err
		})
	})
	t.Run("a write during a wake", func(t *testing.T) {
		duringWake(c.in(t), all, "overwrite", "later", func(p *rig.LibraryProbe) error {
			_, err := p.Expect("stored", "set", p.Key("overwrite"), "later")
			if err == nil {
				_, err = p.Expect("hit later", "get", p.Key("overwrite"))
			}
			return err
		})
	})
}

// wakeEmpty starts the node on an empty disk, and keeps it awake.
func wakeEmpty(t *testing.T, n *rig.Node) {
	t.Helper()
	if err := os.RemoveAll(n.Data); err != nil {
		t.Fatal(err)
	}
	startAlone(t, n, "KAI_IDLE_STOP=0")
}

// writeOnOldConnections requires that each library's write is stored or fails visibly, and lists which do which.
func writeOnOldConnections(t *testing.T, n *rig.Node, probes []*rig.LibraryProbe, purpose string) string {
	t.Helper()
	results := make([]string, len(probes))
	inEach(t, probes, func(p *rig.LibraryProbe) error {
		key := p.Key(purpose)
		result, detail, err := p.Ask("set", key, "new")
		t.Logf("%s, after a %s: %s %.150s", p.Library, purpose, result, detail)
		if results[p.Index] = result; err != nil || result == "error" {
			return err
		}
		if _, _, err := p.Ask("get", key); err != nil { // waits for a noreply write
			return err
		}
		stored, err := storedValue(n, key)
		if err == nil && (result != "stored" || !strings.Contains(stored, "new")) {
			err = fmt.Errorf("after a %s, the application saw %q, and the key holds %q", purpose, result, stored)
		}
		return err
	})
	names := map[string][]string{}
	for i, p := range probes {
		if p.Defaults {
			continue // the manual lists the library once
		}
		name := p.Name
		if slices.ContainsFunc(probes, func(q *rig.LibraryProbe) bool {
			return q.Name == p.Name && !q.Defaults && results[q.Index] != results[i]
		}) {
			name = p.Library.String()
		}
		names[results[i]] = slices.Compact(append(names[results[i]], name))
	}
	return fmt.Sprintf("| The first write after a stop | Libraries |\n|---|---|\n"+
		"| Is stored, on a new connection | %s |\n| Fails, and the application must retry | %s |\n",
		strings.Join(names["stored"], ", "), strings.Join(names["error"], ", "))
}

// duringWake hibernates the node. Each library then sends a write, gives up and closes its connection. A new client of
// each library runs request, and only then does the node start. Afterwards the key must hold want.
func duringWake(c *cluster, all []rig.Library, purpose, want string, request func(*rig.LibraryProbe) error) {
	t, n := c.T, c.Nodes[0]
	c.hibernate(1)
	inEach(t, rig.StartProbes(t, all), func(p *rig.LibraryProbe) error {
		defer p.Stop()
		if _, err := p.Expect("ok", "open", p.Key(purpose), n.Client(),
			min(rig.ShortTimeout, p.Timeout())); err != nil {
			return err
		}
		result, _, err := p.Ask("set", p.Key(purpose), "abandoned")
		if err == nil && result == "stored" && !p.Defaults {
			err = fmt.Errorf("a write to a sleeping node was reported as %s", result)
		}
		return err
	})
	abandoned := waitingConnections(n, t)
	if abandoned < len(all) {
		t.Fatalf("%d libraries have left only %d connections", len(all), abandoned)
	}

	probes := rig.StartProbes(t, all)
	var requests sync.WaitGroup
	defer requests.Wait()
	for _, p := range probes {
		requests.Go(func() {
			timeout := rig.LongTimeout
			if p.Defaults {
				timeout = p.Timeout()
			}
			_, err := p.Expect("ok", "open", p.Key(purpose), n.Client(), timeout)
			if err == nil {
				err = request(p)
			}
			if err != nil {
				t.Errorf("%s: %v", p.Library, err)
			}
		})
	}
	rig.Eventually(t, rig.Slow, "every library connects", func() error {
		if got := waitingConnections(n, t) - abandoned; got < len(all) {
			return fmt.Errorf("%d of %d have", got, len(all))
		}
		return nil
	})
	wakeEmpty(t, n)
	requests.Wait()
	for _, p := range probes {
		p.Stop()
	}
	c.hibernate(1) // finishes whatever the node still holds
	wakeEmpty(t, n)
	inEach(t, probes, func(p *rig.LibraryProbe) error {
		stored, err := storedValue(n, p.Key(purpose))
		if err == nil && !strings.Contains(stored, want) {
			err = fmt.Errorf("the key holds %q, want %q", stored, want)
		}
		return err
	})
}

// waitingConnections returns the number of connections in the supervisor's socket.
func waitingConnections(n *rig.Node, t *testing.T) int {
	t.Helper()
	info, err := unix.GetsockoptTCPInfo(int(n.Files[0].Fd()), unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		t.Fatal(err)
	}
	return int(info.Unacked) // for a listener, the length of its queue
}

// TestClientsWakeTheNode runs each framework's site on the recipe of docs/sleep-and-wake.md. Every visit finds the node
// asleep and its disk deleted, and must be counted.
func TestClientsWakeTheNode(t *testing.T) {
	clientsBuild(t)
	n := prepareSleeper(t, "KAI_EXPIRATION=true", "KAI_ERRORS=close").Nodes[0]
	holdSocket(n, t)
	supervisor := startActivator(t, n)
	for _, s := range startSites(t, n.IP) {
		jar, _ := cookiejar.New(nil) // never fails
		user := &http.Client{Jar: jar, Timeout: rig.Slow, Transport: &http.Transport{DisableKeepAlives: true}}
		for visit := 1; visit <= 2; visit++ {
			supervisor.awaitSleep(n)
			if got := s.visit(user); got != strconv.Itoa(visit) {
				t.Errorf("%s: visit %d got %.300q", s.name, visit, got)
			}
		}
	}
}

// TestClientsKeepTheNodeAwake leaves a connection idle for longer than KAI_IDLE_STOP, with KAI_KEEP_AWAKE=connections.
func TestClientsKeepTheNodeAwake(t *testing.T) {
	clientsBuild(t)
	n := prepareSleeper(t, "KAI_KEEP_AWAKE=connections").Nodes[0]
	holdSocket(n, t)
	supervisor := startActivator(t, n)
	probes := rig.StartProbes(t, []rig.Library{pymemcacheDefaults})
	inEach(t, probes, func(p *rig.LibraryProbe) error {
		if _, err := p.Connect("key", n.Client(), p.Timeout()); err != nil {
			return err
		}
		time.Sleep(3 * time.Second) // three times KAI_IDLE_STOP
		if _, err := p.Expect("stored", "set", "key", "new"); err != nil {
			return err
		}
		_, err := p.Expect("hit new", "get", "key")
		return err
	})
	probes[0].Stop()
	supervisor.awaitSleep(n)
}
