//go:build linux

package e2e

import (
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"
)

// app has the application's library apply a verb to some keys, and returns for how many that worked.
func (m *move) app(verb, prefix string, keys int, servers ...string) int {
	m.t.Helper()
	command := []string{"/usr/bin/python3", "clients/move_app.py", m.library, verb, prefix, fmt.Sprint(keys)}
	if m.library == "dalli" {
		command = []string{"ruby", "clients/move_app.rb", prefix, fmt.Sprint(keys)}
	}
	out, failure := exec.CommandContext(m.t.Context(), command[0], append(command[1:], servers...)...).CombinedOutput()
	count, err := strconv.Atoi(strings.TrimSpace(string(out)))
	if failure != nil || err != nil {
		m.t.Fatalf("%s: %v\n%s", command, failure, out)
	}
	return count
}

func (m *move) mustApply(verb, prefix string, keys int, servers ...string) {
	m.t.Helper()
	if got := m.app(verb, prefix, keys, servers...); got != keys {
		m.t.Fatalf("%s worked for %d of %d %s keys on %s", verb, got, keys, prefix, servers)
	}
}

func (m *move) mustRefuse(commands, why string) {
	m.t.Helper()
	if out, err := m.run(m.proxies[0], commands); err == nil || !strings.Contains(out, why) {
		m.t.Fatalf("%s: %v, want a refusal with %q", commands, err, why)
	}
}

func (m *move) mustRefuseWrite(addr, why string) {
	m.t.Helper()
	if got := m.ask(addr, "set refused 0 0 0\r\n\r\n"); !strings.HasPrefix(got, "SERVER_ERROR "+why) {
		m.t.Errorf("a write through %s: %q, want %q", addr, got, why)
	}
}

// TestClientsMoveFullSources moves an application whose own library has filled both sources, with an operator's slips.
func TestClientsMoveFullSources(t *testing.T) {
	for _, library := range []string{"pymemcache", "libmemcached"} {
		t.Run(library, func(t *testing.T) { moveFullSources(t, newMove(t, library, "-m", "4")) })
	}
}

func moveFullSources(t *testing.T, m *move) {
	const sessions, loggedOut, hot = 500, 100, 50
	proxy, idle := m.proxies[0].addr, m.proxies[1].addr
	m.mustApply("set", "old", 5000, m.caches...)
	m.mustApply("set", "session", sessions, m.caches...)
	m.mustApply("set", "hot", hot, m.caches...)
	for _, cache := range m.caches {
		if m.stat(cache, "stats", "evictions") == 0 {
			t.Fatalf("%s is not full", cache)
		}
	}
	m.begin()
	m.mustApply("get", "session", sessions, proxy)
	m.mustApply("delete", "session", loggedOut, proxy)
	m.mustRun(importRest)
	m.mustRefuse(m.steps[finishMove].command, `stage "copying"`)
	m.mustRefuse("kai compare --server kai:11211 --from-memcached cache1:11211", "add --from-memcached")
	m.mustRun(compareAndRepair)

	m.kai.Kill()
	m.mustApply("set", "uncopied", hot, idle)
	m.startKai()
	m.mustRun(switchToKai)
	m.kai.Kill()
	m.mustRefuseWrite(idle, "Kai does not answer") // it has not seen the switch
	m.startKai()

	for turn := range 5 {
		m.mustApply("get", "hot", hot, proxy)
		m.mustApply("set", fmt.Sprint("cold", turn), 700, proxy)
	}
	if m.app("get", "cold0", 700, m.caches...) == 700 {
		t.Error("the sources have evicted nothing that Kai has")
	}
	m.stopCache[1]()
	m.mustApply("get", "hot", hot, proxy)
	m.startCache(1)
	m.awaitProxies()
	m.mustApply("touch", "hot", hot, proxy)
	m.mustRefuse(m.steps[compareAndRepair].command, `stage "switched"`)
	m.mustRefuse(m.steps[goBack].command, "a server has restarted")

	m.mustRun(finishMove)
	m.mustApply("set", "late", hot, idle)
	m.mustApply("delete", "cold4", hot, proxy)
	m.mustRefuse(m.steps[importRest].command, `stage "finished"`)
	m.mustRefuse(m.steps[goBack].command, `stage "finished"`)
	for prefix, want := range map[string]int{
		"session": sessions - loggedOut, "hot": hot, "uncopied": hot, "late": hot, "cold0": 700, "cold4": 700 - hot,
	} {
		if got := m.app("get", prefix, 700, m.kai.Client()); got != want {
			t.Errorf("Kai has %d %s keys, want %d", got, prefix, want)
		}
	}
}

// mustFailCheck starts a proxy of its own with an edited plan or command line, and returns its address.
func (m *move) mustFailCheck(why string, edits ...string) string {
	m.t.Helper()
	m.spareProxies++
	addr := strings.Replace(m.proxies[0].addr, ":11211", fmt.Sprint(":", 11300+m.spareProxies), 1)
	edit := strings.NewReplacer(append(edits, "proxy:11211", addr)...)
	m.mustRunOn(m.proxies[0], edit.Replace(m.steps[printPlan].command+m.steps[startProxy].command))
	mustConnect(m.t, addr)
	m.mustRefuse("kai move check --server kai:11211 --proxy "+addr, why)
	m.mustRefuseWrite(addr, "run kai move check first")
	return addr
}

func TestClientsMoveMatchesEachHash(t *testing.T) {
	libraries := []string{"pymemcache", "libmemcached", "libmemcached-ketama", "dalli"}
	for i, library := range libraries {
		t.Run(library, func(t *testing.T) {
			m := newMove(t, library)
			m.mustApply("set", "session", 2000, m.caches...)
			m.mustFailCheck("on the wrong server", library, libraries[(i+1)%len(libraries)])
			outdated := m.mustFailCheck("has more servers", "--from-memcached cache2:11211", "")
			m.begin()
			m.mustRefuseWrite(outdated, "Kai does not answer, or lacks this proxy's plan")
			m.mustRefuse("kai move check --server kai:11211 --proxy "+outdated, "another configuration")
			m.mustRefuse("kai move plan --server kai:11211 --library other --from-memcached cache1", "has begun")
		})
	}
}

func TestClientsMoveChecksTheSetUp(t *testing.T) {
	m := newMove(t, "pymemcache")
	m.mustApply("set", "session", 200, m.caches...)
	m.mustFailCheck("restart it with -F", " -F", "")
	m.mustFailCheck(`"delete kai-move:probe`, "> move.lua", "| sed 's/, without_noreply(r)/, r/' > move.lua")
	for _, c := range [][2]string{
		{"KAI_EXPIRATION=false", "KAI_EXPIRATION=true"}, {"KAI_READS=nearest", "KAI_READS=quorum"},
	} {
		m.kai.Kill()
		startAlone(t, m.kai, c[0])
		m.mustFailCheck(c[1])
	}
	m.kai.Kill()
	startAlone(t, m.kai, "KAI_EXPIRATION=true", "KAI_READS=quorum")
	m.mustApply("set", "foreign", 50, m.kai.Client())
	m.mustFailCheck("holds other data")
	m.mustApply("delete", "foreign", 50, m.kai.Client())

	m.begin()
	m.mustRun(importRest)
	m.stopCache[1]()
	m.startCache(1)
	m.awaitProxies()
	m.mustRefuse(m.steps[compareAndRepair].command, "a server has restarted")
	m.mustRefuse(m.steps[switchToKai].command, "a server has restarted")
	m.mustApply("get", "session", 200, m.kai.Client())
	m.mustRunOn(m.proxies[0], strings.TrimSpace(m.steps[switchToKai].command)+" --max-extra-percent 70")

	m.mustApply("set", "bypass", 10, m.caches...)
	m.mustRefuse(m.steps[finishMove].command, "bypassed the proxies")
	for _, step := range []int{goBack, switchToKai, finishMove} {
		m.mustRun(step)
	}
	m.mustApply("get", "bypass", 10, m.kai.Client())
}

// The application's keys last an hour in memcached, and the trial writes of kai move check up to 30 minutes.
func TestClientsMoveWithAMaximumExpiry(t *testing.T) {
	m := newMove(t, "pymemcache")
	m.kai.Kill()
	startAlone(t, m.kai, "KAI_MAX_EXPIRY=10m")
	m.mustApply("set", "before", 50, m.caches...)
	m.begin()
	m.mustApply("set", "during", 50, m.proxies[0].addr)
	for _, step := range []int{importRest, compareAndRepair, switchToKai, goBack, switchToKai, finishMove} {
		m.mustRun(step)
	}
	m.mustApply("get", "before", 50, m.kai.Client())
	m.mustApply("get", "during", 50, m.kai.Client())
}
