//go:build linux

package e2e

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// TestClientsLeaveMemcached takes the last step of movePage while clients of both proxies increment one counter. An
// increment that is lost makes a later one return the same number.
func TestClientsLeaveMemcached(t *testing.T) {
	m := newMove(t)
	m.onProxies(startProxy)
	var clients []*client
	for i := range 8 {
		clients = append(clients, mustConnect(t, m.proxies[i%2].addr))
	}
	m.startKai()
	m.onProxies(readFromKai)
	m.awaitStage("get", true)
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
		eventually(t, slow, "the clients proceed", func() error {
			if n := acknowledged.Load(); n < goal && !t.Failed() {
				return fmt.Errorf("%d of %d increments", n, goal)
			}
			return nil
		})
	}
	proceed()
	m.mustRun(leaveMemcached)
	for _, p := range m.proxies {
		proceed()
		if out, err := m.run(p, m.steps[forgetMemcached].command); err != nil {
			t.Fatalf("%v:\n%s", err, out)
		}
	}
	proceed()
	stop()
	total, err := strconv.ParseInt(readRecord(t, mustConnect(t, m.kai.client()), "counter").value, 10, 64)
	least, failed := acknowledged.Load(), unknown.Load()
	if err != nil || total < least || total > least+failed || failed > int64(len(clients)) {
		t.Errorf("the counter is %d (%v) after %d increments and %d errors", total, err, least, failed)
	}
}
