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
)

const movePage = "moving-in.md"

// The shell blocks of movePage, in their order.
const (
	startProxy = iota
	importRest
	compareAndRepair
	readFromKai
	goBack
	leaveMemcached
	forgetMemcached
	moveBlocks
)

// move is the set-up of movePage: two memcached servers, two proxies and a node.
type move struct {
	t       *testing.T
	steps   []pageStep
	kai     *node
	caches  []string
	proxies []moveProxy
	path    string
}

// moveProxy is a machine that runs a proxy. Only the hosts differ from the manual.
type moveProxy struct {
	addr, dir string
	hosts     *strings.Replacer
}

// TestClientsMoveIn follows the page while applications write, delete and let keys expire. Whenever they pause, it
// reads every key from both sides itself.
func TestClientsMoveIn(t *testing.T) {
	m := newMove(t)
	m.onProxies(startProxy)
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

	m.kai.kill()
	load.await()
	load.paused(m.startKai)
	m.mustFindDamage()
	m.mustRun(compareAndRepair)
	load.paused(func() { m.mustBeEqual("after the repair", load.keys()) })

	failures = m.failedCopies()
	for _, step := range []int{readFromKai, goBack, readFromKai} {
		m.onProxies(step)
		m.awaitStage("get", step == readFromKai)
		load.await()
	}
	m.mustCopyAll(failures)
	load.paused(func() {
		m.mustBeEqual("after the reads have switched", load.keys())
		m.mustRefuseWritesWithoutKai()
	})
	m.mustRun(compareAndRepair)

	load.paused(func() { m.mustRun(leaveMemcached) }) // TestClientsLeaveMemcached has writes under way
	m.awaitStage("gets", true)
	load.await()
	m.onProxies(forgetMemcached)
	load.await()
	load.stop()
	if out, err := m.run(m.proxies[0], m.steps[compareAndRepair].command); err == nil ||
		!strings.Contains(out, " 0 repaired") {
		t.Errorf("a repair from the outdated memcached: %v\n%s", err, out)
	}
	load.mustFindAll(m.kai.client())
}

func newMove(t *testing.T) *move {
	build := clientsBuild(t)
	c := prepare(t, 1, "KAI_PARTITIONS=16", "KAI_EXPIRATION=true", "KAI_REQUEST_TIMEOUT=8s")
	m := &move{t: t, steps: stepsOf(t, movePage), kai: c.nodes[0], path: t.TempDir()}
	if len(m.steps) != moveBlocks {
		t.Fatalf("%s has %d shell blocks, want %d", movePage, len(m.steps), moveBlocks)
	}
	host := func(i int) string { return fmt.Sprint(strings.TrimSuffix(m.kai.ip, "1"), i) }
	for i := range 2 {
		m.caches = append(m.caches, host(2+i)+":11211")
		startServer(t, m.caches[i], filepath.Join(build, "memcached"), "-u", "root", "-t", "2", "-l", m.caches[i])
		p := moveProxy{addr: host(4+i) + ":11211", dir: t.TempDir()}
		p.hosts = strings.NewReplacer("cache1", host(2), "cache2", host(3), "proxy:11211", p.addr,
			"kai:11211", m.kai.client(), `"kai", 11211`, fmt.Sprintf("%q, 11211", m.kai.ip))
		replaceFile(t, filepath.Join(p.dir, "move.lua"), p.hosts.Replace(printed(t, movePage, "lua")))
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
	out, err := m.run(m.proxies[0], m.steps[step].command)
	if err != nil {
		m.t.Fatalf("%v:\n%s", err, out)
	}
	return out
}

func (m *move) onProxies(step int) {
	m.t.Helper()
	for _, p := range m.proxies {
		if out, err := m.run(p, m.steps[step].command); err != nil {
			m.t.Fatalf("%v:\n%s", err, out)
		}
	}
}

// ask sends a request on a new connection, and returns the first line of the reply.
func (m *move) ask(addr, request string) string {
	cl, err := dial(addr)
	if err != nil {
		return err.Error()
	}
	defer cl.close()
	return sendLine(cl, request)
}

// inEveryThread waits until check passes in each thread of each proxy. The threads take new connections in turn.
func (m *move) inEveryThread(what string, check func(addr string) error) {
	m.t.Helper()
	eventually(m.t, slow, what, func() error {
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
	m.inEveryThread("the proxies reach the node", func(addr string) error {
		flags := fmt.Sprint(uint32(time.Now().UnixMicro()))
		m.ask(addr, "set probe "+flags+" 0 0\r\n\r\n")
		if got := m.ask(m.kai.client(), "mg probe f\r\n"); got != "HD f"+flags {
			return fmt.Errorf("the node has %q", got)
		}
		return nil
	})
}

// awaitStage waits until the proxies send a retrieval to Kai, or to memcached.
func (m *move) awaitStage(verb string, toKai bool) {
	m.t.Helper()
	m.ask(m.kai.client(), "set only-in-kai 0 0 0\r\n\r\n")
	m.inEveryThread("the proxies have reloaded", func(addr string) error {
		if got := m.ask(addr, verb+" only-in-kai\r\n"); toKai && !strings.HasPrefix(got, "VALUE") ||
			!toKai && got != "END" {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
	m.ask(m.kai.client(), "delete only-in-kai\r\n")
}

func (m *move) failedCopies() (sum int) {
	m.t.Helper()
	for _, p := range m.proxies {
		cl, count := mustConnect(m.t, p.addr), -1
		for line := sendLine(cl, "stats proxy\r\n"); strings.HasPrefix(line, "STAT "); line = sendLine(cl, "") {
			_, _ = fmt.Sscanf(line, "STAT user_failed_copies %d", &count) // other lines do not match
		}
		if count < 0 {
			m.t.Fatal("stats proxy has no user_failed_copies")
		}
		sum += count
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
		m.ask(m.kai.client(), fmt.Sprintf(request, key))
	}
	command, _, _ := strings.Cut(m.steps[compareAndRepair].command, "--repair-through")
	out, failure := m.run(m.proxies[0], command+"--json 2>errors")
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
	m.kai.kill()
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
	kai, present, different := mustConnect(m.t, m.kai.client()), 0, 0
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
