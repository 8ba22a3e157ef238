package membership

import (
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
)

const upgradeStep = "upgrade such nodes to 0.7.0 first"

// supporting makes a node one of an earlier release, which admits every other.
func supporting(version uint8) func(*Options) {
	return func(o *Options) { o.Self.MaxClusterVersion, o.MinClusterVersion = version, 0 }
}

// startEarlier bootstraps a cluster of two nodes of release 0.7.0 and a third one, which change describes.
func startEarlier(w *world, change func(*Options)) (nodes []*node) {
	w.seeds = []string{nodeAddr(1), nodeAddr(2), nodeAddr(3)}
	for i, change := range []func(*Options){supporting(6), supporting(6), change} {
		nodes = append(nodes, w.start(i+1, nodeAddr(i+1), &disk{}, change))
	}
	w.eventually(time.Minute, "the cluster is bootstrapped", one(nodes...))
	time.Sleep(5 * time.Second)
	return nodes
}

func TestProbe(t *testing.T) {
	held := func(o *Options) { supporting(6)(o); o.Self.HoldClusterVersion = 2 }
	die := func(n *node) { n.crash(); time.Sleep(10 * time.Second) }
	leave := func(n *node) { n.stop(); <-n.ended }
	for name, c := range map[string]struct {
		third   func(*Options)
		then    func(third *node)
		cluster string // of the probing node, if that is not the others'
		refused bool
	}{
		"release 0.6.0":             {third: supporting(5), refused: true},
		"a release without version": {third: supporting(0), refused: true},
		"release 0.7.0":             {third: supporting(6)},
		"release 0.7.0, held":       {third: held},
		"another cluster":           {third: supporting(5), cluster: clusterIDOfFullLength},
		"an old node has left":      {third: supporting(5), then: leave},
		"an old node has just died": {third: supporting(5), then: (*node).crash},
		"an old node is dead":       {third: supporting(5), then: die},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				defer w.close()
				nodes := startEarlier(w, c.third)
				if c.then != nil {
					c.then(nodes[2])
				}
				if c.cluster == "" {
					c.cluster = nodes[0].cluster()
				}
				w.net.set(func() { w.seeds = w.seeds[:1] }) // the seed has to report the third node
				began := time.Now()
				_, err := Probe(t.Context(), w.options(4, nodeAddr(4), &disk{}, io.Discard), c.cluster)
				if (err != nil) != c.refused || c.refused && !strings.Contains(err.Error(), upgradeStep) {
					t.Errorf("got %v", err)
				}
				if took := time.Since(began); took > 2*probeAnswer {
					t.Errorf("the probe took %v", took)
				}
				if time.Sleep(time.Second); len(nodes[0].View().Nodes) != 3 || nodes[0].Stats().Refused != 0 {
					t.Errorf("the probe has left a trace: %+v, %+v", nodes[0].View(), nodes[0].Stats())
				}
			})
		})
	}
}

func TestProbeOfAStoppedCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.seeds = []string{nodeAddr(1), nodeAddr(2), nodeAddr(3)}
		current, err := Probe(t.Context(), w.options(1, nodeAddr(1), &disk{}, io.Discard), "")
		if current || err != nil {
			t.Error(current, err)
		}
	})
}

// Probe may have missed the old node, or the node has no discovery.
func TestStartingNodeStopsForAnOldMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		startEarlier(w, supporting(5))
		n := w.start(4, nodeAddr(4), &disk{}, nil)
		select {
		case <-n.ended:
			if n.err == nil || !strings.Contains(n.err.Error(), upgradeStep) || n.cluster() != "" {
				t.Errorf("the node has ended with %v, in cluster %q", n.err, n.cluster())
			}
		case <-time.After(time.Minute):
			t.Error("the node goes on")
		}
	})
}

func TestRunningNodeRefusesAnOldMemberAndGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		nodes := startEarlier(w, nil)
		current, stray := nodes[2], nodes[0]
		if err := current.Admit(nodeID(2), 1, 0); err != nil {
			t.Fatal(err)
		}
		stray.crash()
		time.Sleep(10 * time.Second)
		w.start(1, nodeAddr(5), stray.disk, supporting(5))
		w.eventually(time.Minute, "the old node is refused", func() bool {
			return strings.Contains(current.Trouble(), upgradeStep)
		})
		select {
		case <-current.ended:
			t.Errorf("the node has ended with %v", current.err)
		case <-time.After(time.Minute):
		}
		admitted := func(n ring.NodeInfo) bool { return n.ID == stray.id && n.Alive }
		if slices.ContainsFunc(current.View().Nodes, admitted) {
			t.Errorf("the old node counts as alive: %+v", current.View())
		}
	})
}

// The stray node may be the first to answer, or the only one that gossip reaches at first.
func TestStrayOldNodeDoesNotStopARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		nodes := startEarlier(w, nil)
		stray, restarted, survivor := nodes[0], nodes[1], nodes[2]
		if err := survivor.Admit(nodeID(2), 1, 0); err != nil {
			t.Fatal(err)
		}
		stray.crash()
		restarted.crash()
		time.Sleep(time.Minute)
		w.net.set(func() { w.seeds = []string{nodeAddr(5), nodeAddr(3)} })
		w.start(1, nodeAddr(5), stray.disk, supporting(5))
		time.Sleep(10 * time.Second)
		for range 20 {
			o := w.options(2, nodeAddr(6), restarted.disk, io.Discard)
			if current, err := Probe(t.Context(), o, survivor.cluster()); !current || err != nil {
				t.Fatalf("the probe has returned %t and %v", current, err)
			}
		}
		n := w.start(2, nodeAddr(6), restarted.disk, func(o *Options) { o.Current = true })
		select {
		case <-n.ended:
			t.Errorf("the node has ended with %v", n.err)
		case <-time.After(time.Minute):
		}
	})
}
