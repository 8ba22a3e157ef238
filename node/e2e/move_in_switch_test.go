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

// TestClientsLeaveMemcached switches back and forth while clients of both proxies increment one counter. An
// increment that is lost makes a later one return the same number.
func TestClientsLeaveMemcached(t *testing.T) {
	m := newMove(t, "pymemcache")
	m.begin()
	var clients []*client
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
		eventually(t, slow, "the clients proceed", func() error {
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
	total, err := strconv.ParseInt(readRecord(t, mustConnect(t, m.kai.client()), "counter").value, 10, 64)
	least, failed := acknowledged.Load(), unknown.Load()
	if err != nil || total < least || total > least+failed || failed > int64(len(clients)*len(switches)) {
		t.Errorf("the counter is %d (%v) after %d increments and %d errors", total, err, least, failed)
	}
}

// TestClientsMoveKeepsPipelinesInOrder has a source lose the cached stage in the middle of pipelines, so that some
// requests must ask Kai for it while later ones need not.
func TestClientsMoveKeepsPipelinesInOrder(t *testing.T) {
	m := newMove(t, "pymemcache")
	m.begin()
	cl := mustConnect(t, m.proxies[0].addr)
	for round := range 20 {
		key, want := fmt.Sprint("list", round), ""
		sendLine(cl, "set "+key+" 0 0 0\r\n\r\n")
		for i := range 50 {
			want += fmt.Sprint(i % 10)
			if _, err := fmt.Fprintf(cl.nc, "append %s 0 0 1 noreply\r\n%d\r\n", key, i%10); err != nil {
				t.Fatal(err)
			}
			m.ask(m.caches[i%2], "delete kai-move:copying\r\n")
			m.ask(m.proxies[1].addr, "mg "+key+" s\r\n") // caches the stage again
		}
		if got := readRecord(t, cl, key); got.value != want {
			t.Fatalf("%s is %q", key, got.value)
		}
	}
}
