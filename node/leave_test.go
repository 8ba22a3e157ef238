package node

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/discovery/cloudtest"
	"kai/node/console"
	"kai/node/internal/test/testwait"
)

// exitMargin is how long before the cloud's deadline a node stops.
const exitMargin = 5 * time.Second

// One of three nodes stops, and hands over to a node that joins during the shutdown delay. A later notice from the
// cloud cuts the delay short.
func TestStopHandsOverLate(t *testing.T) {
	last := newLeaver(t, "1h")
	last.stop()
	testwait.Until(t, "the node is not ready", func() bool { return !last.ready() })
	last.join()
	testwait.Until(t, "the node holds nothing", func() bool { return drainOf(t, last.admin).Partitions == 0 })
	last.cloud.Interrupt("i-1", time.Now().Add(exitMargin+time.Second))
	awaitExit(t, last.admin)
}

// A terminated instance does not return with its disk, so its node waits for a replacement.
func TestDepartureWaitsForOthers(t *testing.T) {
	last := newLeaver(t, "0s")
	last.scaleIn()
	last.join()
	awaitExit(t, last.admin)
	testwait.Until(t, "the hook is completed", func() bool {
		_, completed := last.cloud.Lifecycle("i-1")
		return !completed.IsZero()
	})
	last.checkHoldsNothing()
}

// A spot interruption ends a drain that the lifecycle hook would have let continue.
func TestDepartureComesSooner(t *testing.T) {
	last := newLeaver(t, "0s")
	last.scaleIn()
	last.cloud.Interrupt("i-1", time.Now().Add(exitMargin+time.Second))
	awaitExit(t, last.admin)
}

// Without a replacement, the other nodes continue with fewer replicas.
func TestDepartureWithoutOthers(t *testing.T) {
	// The handover has only the second half of the notice, so it must be small enough for a busy machine.
	last := newLeaverOf(t, "0s", "8")
	last.cloud.Interrupt("i-1", time.Now().Add(exitMargin+20*time.Second))
	awaitExit(t, last.admin)
	last.checkHoldsNothing()
}

func TestShrinksToOne(t *testing.T) {
	t.Parallel()
	addrs, stops := runNodes(t, 3, nil)
	testwait.Until(t, "a plain drain suggests --shrink", func() bool {
		_, err := console.Client{Addr: addrs[11]}.SetDrain(t.Context(), "", true, false)
		if err == nil || !strings.Contains(err.Error(), "other nodes for 3 replicas") {
			t.Fatalf("drain with too few nodes: %v", err)
		}
		return strings.Contains(err.Error(), "--shrink")
	})
	for i := 2; i > 0; i-- {
		admin := addrs[4*i+3]
		startDrain(t, admin, i == 2) // one of two nodes needs no --shrink
		testwait.Until(t, "the node holds nothing", func() bool { return drainOf(t, admin).Partitions == 0 })
		stops[i]()
		awaitExit(t, admin)
		if !stores(addrs[0]) {
			t.Errorf("%d nodes do not serve", i)
		}
	}
}

// Each node alone could hand over to three others. Together they must leave the other two a quorum.
func TestTwoOfFourStopTogether(t *testing.T) {
	t.Parallel()
	addrs, stops := runNodes(t, 4, func(int) map[string]string { return map[string]string{"KAI_DRAIN_TIMEOUT": "16s"} })
	for _, admin := range []string{addrs[11], addrs[15]} {
		testwait.Until(t, "four nodes hold partitions", func() bool {
			var r console.Ring
			return get(admin, "ring", &r) && len(r.Nodes) == 4 && r.Transfer.LeftReplicas == 0 &&
				!slices.ContainsFunc(r.Nodes, func(n console.RingNode) bool { return n.Partitions == 0 || n.Slot < 0 })
		})
	}
	stops[2]()
	stops[3]()
	awaitExit(t, addrs[11])
	awaitExit(t, addrs[15])
	if !stores(addrs[0]) {
		t.Error("the other nodes do not serve")
	}
}

// A stop completes the drain that an operator began.
func TestStopAmidADrain(t *testing.T) {
	t.Parallel()
	addrs, stops := runNodes(t, 2, nil)
	startDrain(t, addrs[7], true)
	stops[1]()
	awaitExit(t, addrs[7])
	if !stores(addrs[0]) {
		t.Error("the last node does not serve")
	}
}

// leaver is the last of three nodes, and runs on a cloud instance.
type leaver struct {
	t     *testing.T
	cloud *cloudtest.AWS
	addrs []string // of all three
	admin string
	stop  func()
}

func newLeaver(t *testing.T, delay string) *leaver { return newLeaverOf(t, delay, "64") }

func newLeaverOf(t *testing.T, delay, partitions string) *leaver {
	l := &leaver{t: t, cloud: cloudtest.NewAWS()}
	t.Cleanup(l.cloud.Close)
	for _, e := range l.cloud.Launch("i-1", "", "z") {
		name, value, _ := strings.Cut(e, "=")
		t.Setenv(name, value)
	}
	addrs, stops := runNodes(t, 3, func(i int) map[string]string {
		env := map[string]string{"KAI_PARTITIONS": partitions}
		if i == 2 {
			env["KAI_DISCOVERY"], env["KAI_SHUTDOWN_DELAY"], env["KAI_DRAIN_TIMEOUT"] = "aws:asg=kai", delay, "1h"
		}
		return env
	})
	l.addrs, l.admin, l.stop = addrs, addrs[11], stops[2]
	t.Cleanup(func() { l.cloud.Interrupt("i-1", time.Now()) }) // ends the drain of a failed test
	testwait.Until(t, "the node is ready", l.ready)
	return l
}

// join starts a fourth node.
func (l *leaver) join() {
	var all sync.WaitGroup
	l.t.Cleanup(all.Wait)
	settings := map[string]string{"KAI_BOOTSTRAP_EXPECT": "3", "KAI_DISCOVERY": "static:" + l.addrs[1]}
	runNode(l.t, &all, bindAddrs(l.t, 4), settings)
}

func (l *leaver) ready() bool {
	var st console.Status
	return get(l.admin, "status", &st) && st.Ready
}

func (l *leaver) scaleIn() {
	l.cloud.ScaleIn("i-1")
	testwait.Until(l.t, "the node drains", func() bool { return drainOf(l.t, l.admin).Asked && !l.ready() })
}

func (l *leaver) checkHoldsNothing() {
	l.t.Helper()
	var r console.Ring
	if !get(l.addrs[3], "ring", &r) {
		l.t.Fatal("the first node does not answer")
	}
	for _, n := range r.Nodes {
		if n.AdminAddr == l.admin && n.Partitions > 0 {
			l.t.Errorf("the node left with %d partitions", n.Partitions)
		}
	}
}

// startDrain retries until the node has heard of its peers' slots.
func startDrain(t *testing.T, admin string, shrink bool) {
	t.Helper()
	testwait.Until(t, "the drain is accepted", func() bool {
		_, err := console.Client{Addr: admin}.SetDrain(t.Context(), "", true, shrink)
		if err != nil && !strings.Contains(err.Error(), "other nodes") {
			t.Fatal(err)
		}
		return err == nil
	})
}

func drainOf(t *testing.T, admin string) (d console.Drain) {
	t.Helper()
	if !get(admin, "drain", &d) {
		t.Fatal("the node exited before its handover")
	}
	return d
}

func awaitExit(t *testing.T, admin string) {
	t.Helper()
	testwait.Until(t, "the node exits", func() bool { return !get(admin, "drain", new(console.Drain)) })
}

// get decodes an admin route. It returns false if the node does not answer.
func get(addr, what string, answer any) bool {
	r, err := http.Get("http://" + addr + "/api/" + what)
	if err != nil {
		return false
	}
	defer r.Body.Close()
	return json.NewDecoder(r.Body).Decode(answer) == nil
}
