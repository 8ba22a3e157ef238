//go:build linux

package e2e

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// TestClientsLeaveMemcached switches back and forth while clients of both proxies increment one counter. An
// increment that is lost makes a later one return the same number.
func TestClientsLeaveMemcached(t *testing.T) {
	m := newMove(t, "pymemcache")
	m.begin()
	var clients []*rig.Client
	for i := range 8 {
		clients = append(clients, mustConnect(t, m.proxies[i%2].addr))
	}
	if got := sendLine(clients[0], "set counter 0 0 1\r\n0\r\n"); got != "STORED" {
		t.Fatal(got)
	}
	var numbers sync.Map
	var acknowledged, unknown atomic.Int64
	var stopped atomic.Bool
	var running sync.WaitGroup
	stop := func() {
		stopped.Store(true)
		running.Wait()
	}
	defer stop()
	for _, cl := range clients {
		running.Go(func() {
			for !stopped.Load() {
				reply := sendLine(cl, "incr counter 1\r\n")
				if strings.HasPrefix(reply, "SERVER_ERROR") {
					unknown.Add(1)
					continue
				}
				_, err := strconv.Atoi(reply)
				if _, repeated := numbers.LoadOrStore(reply, true); repeated || err != nil {
					t.Errorf("incr returned %q; it has done so before: %v", reply, repeated)
					return
				}
				acknowledged.Add(1)
			}
		})
	}
	proceed := func() {
		goal := acknowledged.Load() + 200
		rig.Eventually(t, rig.Slow, "the clients proceed", func() error {
			if n := acknowledged.Load(); n < goal && !t.Failed() {
				return fmt.Errorf("%d of %d increments", n, goal)
			}
			return nil
		})
	}
	proceed()
	switches := []int{switchToKai, goBack, switchToKai, goBack, switchToKai}
	for _, step := range switches {
		m.mustRun(step)
		proceed()
	}
	m.mustRun(finishMove)
	proceed()
	stop()
	total, err := strconv.ParseInt(readRecord(t, mustConnect(t, m.kai.Client()), "counter").value, 10, 64)
	least, failed := acknowledged.Load(), unknown.Load()
	if err != nil || total < least || total > least+failed || failed > int64(len(clients)*len(switches)) {
		t.Errorf("the counter is %d (%v) after %d increments and %d errors", total, err, least, failed)
	}
}

// TestClientsMoveKeepsPipelinesInOrder makes one write wait for the stage from Kai, while the next finds it cached.
func TestClientsMoveKeepsPipelinesInOrder(t *testing.T) {
	m := newMove(t, "pymemcache")
	m.begin()
	cl, source := mustConnect(t, m.proxies[0].addr), mustConnect(t, m.caches[0])
	if !readRecord(t, source, "probe0").exists {
		source = mustConnect(t, m.caches[1])
	}
	write := func(value string) {
		if _, err := fmt.Fprintf(cl.Conn, "append probe0 0 0 1 noreply\r\n%s\r\n", value); err != nil {
			t.Fatal(err)
		}
		time.Sleep(200 * time.Millisecond) // if the proxy is slower, the test only misses the race
	}
	const cacheKey = "kai-move:copying"
	cached := readRecord(t, source, cacheKey).value
	sendLine(source, "delete "+cacheKey+"\r\n")
	m.kai.Signal(syscall.SIGSTOP)
	write("1")
	sendLine(source, fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", cacheKey, len(cached), cached))
	write("2")
	m.kai.Signal(syscall.SIGCONT)
	if got := readRecord(t, cl, "probe0"); got.value != "12" {
		t.Errorf("the value is %v", got)
	}
}

// TestClientsMoveKeepsWritesToKai has a client use Kai before the move has finished.
func TestClientsMoveKeepsWritesToKai(t *testing.T) {
	m := newMove(t, "pymemcache")
	m.begin()
	m.mustRun(switchToKai)
	proxy := m.proxies[1].addr
	for _, c := range []struct{ before, direct, difference string }{
		{"set k 0 0 3\r\nold\r\n", "delete k\r\n", "missing k"},
		{"delete k\r\n", "set k 0 0 3\r\nnew\r\n", "extra k"},
		{"set k 0 0 3\r\nold\r\n", "set k 0 0 3\r\nnew\r\n", "value k"},
	} {
		m.ask(proxy, c.before)
		m.ask(m.kai.Client(), c.direct)
		m.mustRefuse(m.steps[goBack].command, c.difference)
	}
	m.mustRefuse(`printf 'add k 0 0 3\r\nold\r\n' | kai import --server kai:11211`, `stage "switched"`)
	m.ask(proxy, "me k\r\n")
	for _, step := range []int{goBack, switchToKai, finishMove} {
		m.mustRun(step)
	}
	if got := readRecord(t, mustConnect(t, m.kai.Client()), "k"); got.value != "new" {
		t.Errorf("the value is %v", got)
	}
}
