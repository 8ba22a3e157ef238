//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

const movePage = "moving-in.md"

// The shell blocks of movePage, in their order.
const (
	printPlan = iota
	startProxy
	checkProxies
	importRest
	compareAndRepair
	switchToKai
	goBack
	finishMove
	moveBlocks
)

// move is the set-up of movePage: two memcached servers, two proxies and a node.
type move struct {
	t            *testing.T
	steps        []pageStep
	kai          *rig.Node
	caches       []string
	proxies      []moveProxy
	path         string
	library      string
	cacheFlags   []string
	stopCache    [2]func()
	spareProxies int
}

// moveProxy is a machine that runs a proxy. Only the hosts differ from the manual.
type moveProxy struct {
	addr, dir string
	hosts     *strings.Replacer
}

// TestClientsMoveIn follows the page while applications write, delete and let keys expire. Whenever they pause, it
// reads every key from both sides itself.
func TestClientsMoveIn(t *testing.T) {
	m := newMove(t, "pymemcache")
	m.begin()
	m.kai.Kill()
	load := newMoveLoad(t, m.proxies[0].addr, m.proxies[1].addr) // the node is down, so these keys are not copied
	m.startKai()
	load.start()
	failures := m.failedCopies()
	m.mustRun(importRest)
	load.paused(func() {
		m.mustBeEqual("after the import", load.keys())
		if out := m.mustRun(compareAndRepair); !strings.Contains(out, ": 0 different, 0 repaired") {
			t.Errorf("equal keys were taken for differences:\n%s", out)
		}
	})
	m.mustCopyAll(failures)

	m.kai.Kill()
	load.await()
	load.paused(m.startKai)
	m.mustFindDamage()
	m.mustRun(compareAndRepair)
	load.paused(func() { m.mustBeEqual("after the repair", load.keys()) })

	failures = m.failedCopies()
	for _, step := range []int{switchToKai, goBack, switchToKai} {
		load.paused(func() { m.mustRun(step) }) // TestClientsLeaveMemcached has writes under way
		m.mustReadFrom(step == switchToKai)
		load.await()
	}
	m.mustCopyAll(failures)
	load.paused(func() {
		m.mustBeEqual("after the switch", load.keys())
		m.mustRefuseWritesWithoutKai()
	})
	m.mustRunOn(m.proxies[0], m.comparison())

	m.mustRun(finishMove)
	load.await()
	load.stop()
	m.mustRefuse(m.steps[compareAndRepair].command, `stage "finished"`)
	load.mustFindAll(m.kai.Client())
}

// newMove starts the node and the sources.
func newMove(t *testing.T, library string, cacheFlags ...string) *move {
	build := clientsBuild(t)
	c := prepare(t, 1, "KAI_PARTITIONS=16", "KAI_EXPIRATION=true", "KAI_REQUEST_TIMEOUT=8s")
	m := &move{t: t, steps: stepsOf(t, movePage), kai: c.Nodes[0], path: t.TempDir()}
	if len(m.steps) != moveBlocks {
		t.Fatalf("%s has %d shell blocks, want %d", movePage, len(m.steps), moveBlocks)
	}
	m.library, m.cacheFlags = library, cacheFlags
	m.steps[printPlan].command = strings.Replace(m.steps[printPlan].command, "pymemcache", library, 1)
	startAlone(t, m.kai)
	host := func(i int) string { return fmt.Sprint(strings.TrimSuffix(m.kai.IP, "1"), i) }
	for i := range 2 {
		m.caches = append(m.caches, host(2+i)+":11211")
		m.startCache(i)
		p := moveProxy{addr: host(4+i) + ":11211", dir: t.TempDir()}
		p.hosts = strings.NewReplacer("cache1", host(2), "cache2", host(3), "proxy:11211", p.addr,
			"kai:11211", m.kai.Client(), "proxy1", host(4), "proxy2", host(5))
		m.proxies = append(m.proxies, p)
	}
	for name, command := range map[string]string{
		"kai": os.Getenv("KAI_E2E_BIN"), "memcached": filepath.Join(build, "memcached-next") + " -u root -t 2",
	} {
		script := fmt.Sprintf("#!/bin/sh\nexec %s \"$@\"\n", command)
		if err := os.WriteFile(filepath.Join(m.path, name), []byte(script), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return m
}

// startCache starts an empty source. The first is Debian's package, and the second a later release.
func (m *move) startCache(i int) {
	m.t.Helper()
	program := []string{"memcached", filepath.Join(clientsBuild(m.t), "memcached")}[i]
	cmd := exec.Command(program, append([]string{"-u", "root", "-t", "2", "-l", m.caches[i]}, m.cacheFlags...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		m.t.Fatal(err)
	}
	m.stopCache[i] = func() {
		_ = cmd.Process.Kill() // it may have been stopped before
		_ = cmd.Wait()
	}
	m.t.Cleanup(m.stopCache[i])
	mustConnect(m.t, m.caches[i])
}

// begin takes the steps after which clients may use the proxies.
func (m *move) begin() {
	m.t.Helper()
	for _, p := range m.proxies {
		m.mustRunOn(p, m.steps[printPlan].command+m.steps[startProxy].command)
		mustConnect(m.t, p.addr)
	}
	m.mustRun(checkProxies)
	m.awaitProxies()
}

// comparison returns the page's comparison without its repair.
func (m *move) comparison() string {
	command, _, _ := strings.Cut(m.steps[compareAndRepair].command, "--repair-through")
	return command
}

// run runs commands on a proxy's machine. What they leave running is killed when the test ends.
func (m *move) run(p moveProxy, commands string) (output string, failure error) {
	m.t.Helper()
	out, err := os.CreateTemp(p.dir, "output") // a pipe would make Run wait for the proxy
	if err != nil {
		m.t.Fatal(err)
	}
	defer func() { _ = out.Close() }()
	shell := exec.CommandContext(m.t.Context(), "bash", "-ec", p.hosts.Replace(commands))
	shell.Dir, shell.Env = p.dir, []string{"PATH=" + m.path + ":" + os.Getenv("PATH")}
	shell.Stdout, shell.Stderr, shell.SysProcAttr = out, out, &syscall.SysProcAttr{Setpgid: true}
	if err := shell.Start(); err != nil {
		m.t.Fatal(err)
	}
	if strings.HasSuffix(commands, "&\n") {
		m.t.Cleanup(func() { _ = syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) })
	}
	failure = shell.Wait()
	text, err := os.ReadFile(out.Name())
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Logf("$ %s\n%s", strings.TrimSpace(commands), text[max(0, len(text)-400):])
	return string(text), failure
}

func (m *move) mustRun(step int) string {
	m.t.Helper()
	return m.mustRunOn(m.proxies[0], m.steps[step].command)
}

func (m *move) mustRunOn(p moveProxy, commands string) string {
	m.t.Helper()
	out, err := m.run(p, commands)
	if err != nil {
		m.t.Fatalf("%v:\n%s", err, out)
	}
	return out
}

// ask sends a request on a new connection, and returns the first line of the reply.
func (m *move) ask(addr, request string) string {
	cl, err := rig.Dial(addr)
	if err != nil {
		return err.Error()
	}
	defer cl.Close()
	return sendLine(cl, request)
}

// inEveryThread waits until check passes in each thread of each proxy. The threads take new connections in turn.
func (m *move) inEveryThread(what string, check func(addr string) error) {
	m.t.Helper()
	rig.Eventually(m.t, rig.Slow, what, func() error {
		for _, p := range slices.Repeat(m.proxies, 2) {
			if err := check(p.addr); err != nil {
				return err
			}
		}
		return nil
	})
}

// startKai starts the node, and waits until the proxies use it.
func (m *move) startKai() {
	m.t.Helper()
	startAlone(m.t, m.kai)
	m.awaitProxies()
}

// awaitProxies waits until the proxies reach the node and both sources.
func (m *move) awaitProxies() {
	m.t.Helper()
	m.inEveryThread("the proxies reach all servers", func(addr string) error {
		cl := mustConnect(m.t, addr)
		defer cl.Close()
		for i := range 20 {
			key, flags := fmt.Sprint("probe", i), fmt.Sprint(uint32(time.Now().UnixMicro()))
			reply := sendLine(cl, "set "+key+" "+flags+" 0 0\r\n\r\n")
			if got := m.ask(m.kai.Client(), "mg "+key+" f\r\n"); reply != "STORED" || got != "HD f"+flags {
				return fmt.Errorf("after %q, the node has %q", reply, got)
			}
		}
		return nil
	})
}

// mustReadFrom checks that every thread of the proxies reads from Kai at once, or from memcached.
func (m *move) mustReadFrom(kai bool) {
	m.t.Helper()
	m.ask(m.kai.Client(), "set only-in-kai 0 0 0\r\n\r\n")
	for _, p := range slices.Repeat(m.proxies, 2) {
		got := m.ask(p.addr, "gets only-in-kai\r\n")
		if kai && !strings.HasPrefix(got, "VALUE") || !kai && got != "END" {
			m.t.Errorf("%s answers %q", p.addr, got)
		}
	}
	m.ask(m.kai.Client(), "delete only-in-kai\r\n")
}

func (m *move) stat(addr, command, name string) int {
	m.t.Helper()
	cl, count := mustConnect(m.t, addr), -1
	for line := sendLine(cl, command+"\r\n"); strings.HasPrefix(line, "STAT "); line = sendLine(cl, "") {
		_, _ = fmt.Sscanf(line, "STAT "+name+" %d", &count) // other lines do not match
	}
	if count < 0 {
		m.t.Fatalf("%s has no %s", command, name)
	}
	return count
}

func (m *move) failedCopies() (sum int) {
	m.t.Helper()
	for _, p := range m.proxies {
		sum += m.stat(p.addr, "stats proxy", "user_failed_copies")
	}
	return sum
}

// mustCopyAll checks that no copy has failed since failedCopies returned before.
func (m *move) mustCopyAll(before int) {
	m.t.Helper()
	if now := m.failedCopies(); now != before {
		m.t.Errorf("%d copies failed while the node was up", now-before)
	}
}

// mustFindDamage changes keys in the node only, and expects a comparison to name them.
func (m *move) mustFindDamage() {
	m.t.Helper()
	want := map[string]string{}
	for kind, request := range map[string]string{
		"missing": "delete %s\r\n", "value": "set %s 1 900 1\r\ny\r\n", "flags": "set %s 2 900 1\r\nx\r\n",
		"expiry": "touch %s 0\r\n", "extra": "set %s 0 0 0\r\n\r\n",
	} {
		key := "damaged:" + kind
		if want[key] = kind; kind != "extra" {
			m.ask(m.proxies[0].addr, "set "+key+" 1 900 1\r\nx\r\n")
		}
		m.ask(m.kai.Client(), fmt.Sprintf(request, key))
	}
	out, failure := m.run(m.proxies[0], m.comparison()+"--json 2>errors")
	var result struct {
		Equal       bool
		Differences []struct{ Key, Kind string }
	}
	err := json.Unmarshal([]byte(out), &result)
	if err != nil || result.Equal || fmt.Sprint(failure) != "exit status 1" {
		m.t.Fatalf("%v, %v:\n%s", failure, err, out)
	}
	found := map[string]string{}
	for _, d := range result.Differences {
		found[d.Key] = d.Kind
	}
	failedCopies := len(found) - len(want)
	maps.DeleteFunc(found, func(key, _ string) bool { return want[key] == "" })
	if !maps.Equal(found, want) || failedCopies <= 0 {
		m.t.Errorf("found %v and %d failed copies, want %v and some", found, failedCopies, want)
	}
}

// mustRefuseWritesWithoutKai checks that a write is not acknowledged if reads would miss it.
func (m *move) mustRefuseWritesWithoutKai() {
	m.t.Helper()
	m.kai.Kill()
	if got := m.ask(m.proxies[0].addr, "set probe 0 0 0\r\n\r\n"); !strings.HasPrefix(got, "SERVER_ERROR") {
		m.t.Errorf("a write without the node: %q", got)
	}
	m.startKai()
}

// mustBeEqual compares the keys in memcached and in the node, without the help of kai compare.
func (m *move) mustBeEqual(when string, keys []string) {
	m.t.Helper()
	time.Sleep((briefTTL + ttlSlack) * time.Second) // the brief keys must now be gone from both sides
	first, second := mustConnect(m.t, m.caches[0]), mustConnect(m.t, m.caches[1])
	kai, present, different := mustConnect(m.t, m.kai.Client()), 0, 0
	for _, key := range keys {
		want := readRecord(m.t, first, key)
		if !want.exists {
			want = readRecord(m.t, second, key)
		}
		got := readRecord(m.t, kai, key)
		if want.exists {
			present++
		}
		if max(got.ttl-want.ttl, want.ttl-got.ttl) <= ttlSlack {
			got.ttl = want.ttl
		}
		if got != want {
			if different++; different <= 10 {
				m.t.Errorf("%s, %s is %v in Kai and %v in memcached", when, key, got, want)
			}
		}
	}
	if different > 0 || present < len(keys)/2 {
		m.t.Fatalf("%s, %d of %d keys differ, and memcached has %d", when, different, len(keys), present)
	}
}
