package node

import (
	"encoding/json"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/discovery/cloudtest"
	"kai/node/console"
)

// TestStopHandsOverLate: one of three nodes is to stop, and nobody can take what it holds. When somebody comes who can, while it serves for the sake of load balancers, it hands over;
// and it ends in time, though the cloud says only then that the machine ends sooner.
func TestStopHandsOverLate(t *testing.T) {
	last := newLeaver(t, "1h")
	last.stop()
	for last.ready() {
		time.Sleep(10 * time.Millisecond)
	}
	last.join()
	for last.drain().Partitions > 0 {
		time.Sleep(50 * time.Millisecond)
	}
	last.cloud.Interrupt("i-1", time.Now().Add(stopsWithin+time.Second))
	last.awaitEnd()
}

// TestDepartureWaitsForOthers: a machine that its cloud ends does not come back with its disk. So its node does not leave before somebody has what it holds.
func TestDepartureWaitsForOthers(t *testing.T) {
	last := newLeaver(t, "0s")
	last.cloud.ScaleIn("i-1")
	for last.ready() {
		time.Sleep(10 * time.Millisecond)
	}
	for !last.drain().Asked {
		time.Sleep(10 * time.Millisecond)
	}
	last.join()
	last.awaitEnd()
	for _, done := last.cloud.Lifecycle("i-1"); done.IsZero(); _, done = last.cloud.Lifecycle("i-1") {
		time.Sleep(10 * time.Millisecond)
	}
	var st console.Status
	if !get(last.addrs[3], "status", &st) {
		t.Fatal("the first node does not answer")
	}
	for _, n := range st.Nodes {
		if n.AdminAddr == last.addrs[11] && n.Partitions > 0 {
			t.Errorf("%d partitions are at the node that has left", n.Partitions)
		}
	}
}

// TestDepartureComesSooner: a group ends a spot machine and waits for it, and then the market takes the machine back. The node still ends in time, by itself.
func TestDepartureComesSooner(t *testing.T) {
	last := newLeaver(t, "0s")
	last.cloud.ScaleIn("i-1")
	for !last.drain().Asked { // nobody can take what it holds, and its group would wait for as long as it may drain
		time.Sleep(10 * time.Millisecond)
	}
	last.cloud.Interrupt("i-1", time.Now().Add(stopsWithin+time.Second))
	last.awaitEnd()
}

// leaver is the last of three nodes, an instance of a cloud.
type leaver struct {
	t     *testing.T
	cloud *cloudtest.AWS
	addrs []string // of the three
	stop  func()
}

func newLeaver(t *testing.T, delay string) *leaver {
	l := &leaver{t: t, cloud: cloudtest.NewAWS()}
	t.Cleanup(l.cloud.Close)
	for _, e := range l.cloud.Launch("i-1", "", "z") {
		name, value, _ := strings.Cut(e, "=")
		t.Setenv(name, value)
	}
	addrs, stops := runNodes(t, 3, func(i int) map[string]string {
		if i < 2 {
			return nil
		}
		return map[string]string{"KAI_DISCOVERY": "aws:asg=kai", "KAI_SHUTDOWN_DELAY": delay, "KAI_DRAIN_TIMEOUT": "1h"}
	})
	l.addrs, l.stop = addrs, stops[2]
	t.Cleanup(func() { l.cloud.Interrupt("i-1", time.Now()) }) // if the test has failed it may wait for long
	for !l.ready() {
		time.Sleep(10 * time.Millisecond)
	}
	return l
}

// join starts a fourth node.
func (l *leaver) join() {
	var all sync.WaitGroup
	l.t.Cleanup(all.Wait)
	runNode(l.t, &all, bindAddrs(l.t, 4), map[string]string{"KAI_BOOTSTRAP_EXPECT": "3", "KAI_DISCOVERY": "static:" + l.addrs[1]})
}

func (l *leaver) ready() bool {
	var st console.Status
	return get(l.addrs[11], "status", &st) && st.Ready
}

// drain is how far it is. It must not have ended.
func (l *leaver) drain() (d console.Drain) {
	l.t.Helper()
	if !get(l.addrs[11], "drain", &d) {
		l.t.Fatal("it has ended, and handed nothing over")
	}
	return d
}

func (l *leaver) awaitEnd() {
	for get(l.addrs[11], "drain", new(console.Drain)) {
		time.Sleep(10 * time.Millisecond)
	}
}

// get asks a node's console; false if it does not answer.
func get(addr, what string, answer any) bool {
	r, err := http.Get("http://" + addr + "/api/" + what)
	if err != nil {
		return false
	}
	defer r.Body.Close()
	return json.NewDecoder(r.Body).Decode(answer) == nil
}

// TestDepartureWithoutOthers: nobody comes to take what a node holds whose machine ends. The others go on without it, and with a quorum if one more of them ends so.
func TestDepartureWithoutOthers(t *testing.T) {
	last := newLeaver(t, "0s")
	last.cloud.Interrupt("i-1", time.Now().Add(stopsWithin+20*time.Second))
	last.awaitEnd()
	var r console.Ring
	if !get(last.addrs[3], "ring", &r) {
		t.Fatal("the first node does not answer")
	}
	for _, n := range r.Nodes {
		if n.AdminAddr == last.addrs[11] && n.Partitions > 0 {
			t.Errorf("%d partitions are at the node that has left", n.Partitions)
		}
	}
}

// TestShrinksToOne: a cluster that has grown from one node to three can go back to one. Without a drain the last one could not decide anything, since the others are members, too.
func TestShrinksToOne(t *testing.T) {
	t.Parallel() // it mostly waits
	addrs, stops := runNodes(t, 3, nil)
	if !stores(addrs[0]) {
		t.Fatal("it does not serve")
	}
	for i := 2; i > 0; i-- {
		admin := addrs[4*i+3]
		client := console.Client{Addr: admin}
		for i == 2 {
			_, err := client.SetDrain(t.Context(), "", true, false)
			if err == nil || !strings.Contains(err.Error(), "other nodes for 3 replicas") {
				t.Fatalf("it hands over to too few: %v", err)
			}
			if strings.Contains(err.Error(), "--shrink") {
				break
			}
			time.Sleep(50 * time.Millisecond) // it has yet to hear of the others' slots
		}
		shrink := i == 2 // of two nodes one leaves without that word
		for _, err := client.SetDrain(t.Context(), "", true, shrink); err != nil; _, err = client.SetDrain(t.Context(), "", true, shrink) {
			if !strings.Contains(err.Error(), "other nodes") { // as above
				t.Fatal(err)
			}
			time.Sleep(50 * time.Millisecond)
		}
		for d := (console.Drain{Partitions: 1}); d.Partitions > 0; time.Sleep(50 * time.Millisecond) {
			if !get(admin, "drain", &d) {
				t.Fatal("it does not answer")
			}
		}
		stops[i]()
		for get(admin, "drain", new(console.Drain)) {
			time.Sleep(10 * time.Millisecond)
		}
		if !stores(addrs[0]) {
			t.Errorf("%d nodes do not serve", i)
		}
	}
}

// TestTwoOfFourStopTogether: each could hand over to three others alone. Nobody comes, and the two that are left serve on; they had lost a quorum for half of the partitions.
func TestTwoOfFourStopTogether(t *testing.T) {
	t.Parallel() // it mostly waits
	addrs, stops := runNodes(t, 4, func(int) map[string]string { return map[string]string{"KAI_DRAIN_TIMEOUT": "16s"} })
	var r console.Ring
	for settled := false; !settled; time.Sleep(50 * time.Millisecond) {
		settled = get(addrs[3], "ring", &r) && len(r.Nodes) == 4 && r.Transfer.LeftReplicas == 0
		for _, n := range r.Nodes {
			settled = settled && n.Partitions > 0
		}
	}
	stops[2]()
	stops[3]()
	for _, i := range []int{2, 3} {
		for get(addrs[4*i+3], "drain", new(console.Drain)) {
			time.Sleep(10 * time.Millisecond)
		}
	}
	if !stores(addrs[0]) {
		t.Error("the others do not serve")
	}
}

// TestStopAmidADrain: who asks a node to leave the last one everything, and then stops it, does not mean that it is to keep half.
func TestStopAmidADrain(t *testing.T) {
	t.Parallel() // it mostly waits
	addrs, stops := runNodes(t, 2, nil)
	client := console.Client{Addr: addrs[7]}
	for _, err := client.SetDrain(t.Context(), "", true, true); err != nil; _, err = client.SetDrain(t.Context(), "", true, true) {
		if !strings.Contains(err.Error(), "other nodes") { // it has yet to hear of the other one's slot
			t.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond)
	}
	stops[1]()
	for get(addrs[7], "drain", new(console.Drain)) {
		time.Sleep(10 * time.Millisecond)
	}
	if !stores(addrs[0]) {
		t.Error("the last one does not serve")
	}
}

const stopsWithin = 5 * time.Second
