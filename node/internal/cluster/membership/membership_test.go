package membership

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/mutant"
)

func TestThreeNodesFoundOneCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.seeds = []string{nodeAddr(1), nodeAddr(2), nodeAddr(3)}
		var nodes []*node
		for i := 1; i <= 3; i++ {
			nodes = append(nodes, w.start(i, nodeAddr(i), &disk{}, nil))
		}
		start := time.Now()
		w.eventually(time.Minute, "one cluster", one(nodes...))
		w.eventually(time.Minute, "all alive", all("1 2 3", nodes...))
		t.Logf("founded after %v", time.Since(start))
		f, _ := nodes[2].Founded()
		if len(f.Nodes) != 3 || f.Nodes[0].ID != nodeID(1) || f.Nodes[2].Zone != "z" || f.Name != "kai" || f.Partitions != 64 {
			t.Errorf("founding %+v", f)
		}
		w.eventually(time.Minute, "the cluster id is gossiped", func() bool {
			for _, o := range nodes[0].View().Nodes {
				if o.ClusterID != f.ClusterID {
					return false
				}
			}
			return true
		})
	})
}

func TestFiveAtOnceFoundOneCluster(t *testing.T) {
	seeds := 30
	if testing.Short() {
		seeds = 5
	}
	for seed := range seeds {
		for _, expect := range []int{3, 5} {
			t.Run(fmt.Sprintf("%d of 5 seed %d", expect, seed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newWorld(t, uint64(seed))
					defer w.close()
					w.net.delay, w.net.loss = 80*time.Millisecond, 0.2
					var nodes []*node
					for i := 1; i <= 5; i++ {
						w.seeds = append(w.seeds, nodeAddr(i))
					}
					for i := 1; i <= 5; i++ {
						nodes = append(nodes, w.start(i, nodeAddr(i), &disk{}, func(o *Options) { o.Expect = expect }))
					}
					w.eventually(5*time.Minute, "one cluster", one(nodes...))
				})
			})
		}
	}
}

// three starts three nodes that know each other's addresses, and waits for their cluster.
func three(w *world, change func(*Options)) []*node {
	w.t.Helper()
	var nodes []*node
	for i := 1; i <= 3; i++ {
		w.seeds = append(w.seeds, nodeAddr(i))
	}
	for i := 1; i <= 3; i++ {
		nodes = append(nodes, w.start(i, nodeAddr(i), &disk{}, change))
	}
	w.eventually(time.Minute, "one cluster", one(nodes...))
	w.eventually(time.Minute, "all alive", all("1 2 3", nodes...))
	return nodes
}

func TestLongPartitionHeals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		nodes := three(w, nil)
		changed := nodes[0].Changed()
		serial := nodes[0].View().Serial
		one := func(a string) bool { return a == nodeAddr(3) }
		w.net.set(func() { w.net.cut = func(a, b string) bool { return one(a) != one(b) } })
		time.Sleep(10 * time.Minute)
		if !all("1 2", nodes[:2]...)() || nodes[2].alive() != "3" {
			t.Fatalf("cut off: %q %q %q", nodes[0].alive(), nodes[1].alive(), nodes[2].alive())
		}
		if v := nodes[0].View(); len(v.Nodes) != 3 || v.Nodes[2].Alive || v.Serial <= serial {
			t.Errorf("the dead founder should stay in the view: %+v", v)
		}
		select {
		case <-changed:
		default:
			t.Error("nobody was told of the new view")
		}
		w.net.set(func() { w.net.cut = func(a, b string) bool { return false } })
		start := time.Now()
		w.eventually(40*time.Second, "healed", all("1 2 3", nodes...))
		t.Logf("healed after %v", time.Since(start))
	})
}

// Two halves of a cluster, each for itself for ten minutes, are one membership again soon, and so are nodes
// of which one was not a founder: gossip has forgotten the dead, and the view those who are no founders.
func TestHalvesHeal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		nodes := append(three(w, nil), w.start(4, nodeAddr(4), &disk{}, nil)) // which no seed names
		w.eventually(time.Minute, "joined", all("1 2 3 4", nodes...))
		left := func(addr string) bool { return addr <= nodeAddr(2) }
		w.net.set(func() { w.net.cut = func(a, b string) bool { return left(a) != left(b) } })
		time.Sleep(10 * time.Minute)
		if !all("1 2", nodes[:2]...)() || !all("3 4", nodes[2:]...)() {
			t.Fatalf("cut: %q %q", nodes[0].alive(), nodes[2].alive())
		}
		w.net.set(func() { w.net.cut = func(a, b string) bool { return false } })
		start := time.Now()
		w.eventually(40*time.Second, "healed", all("1 2 3 4", nodes...))
		t.Logf("healed after %v", time.Since(start))
		if !one(nodes...)() {
			t.Error("two clusters")
		}
	})
}

// When all that the seeds name have been replaced, a node that restarts finds nobody. The others find it; and each other after a cut.
func TestStaleSeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		var stale atomic.Bool
		change := func(o *Options) {
			find := o.Find
			o.Find = func(ctx context.Context) ([]string, error) {
				if stale.Load() {
					return []string{nodeAddr(9)}, nil
				}
				return find(ctx)
			}
		}
		nodes := three(w, change)
		stale.Store(true)
		nodes[2].stop()
		<-nodes[2].ended
		time.Sleep(5 * time.Minute)
		nodes[2] = w.start(3, nodeAddr(3), nodes[2].disk, change)
		w.eventually(time.Minute, "it is back", all("1 2 3", nodes...))
		one := func(a string) bool { return a == nodeAddr(1) }
		w.net.set(func() { w.net.cut = func(a, b string) bool { return one(a) != one(b) } })
		time.Sleep(10 * time.Minute)
		w.net.set(func() { w.net.cut = func(string, string) bool { return false } })
		w.eventually(time.Minute, "healed", all("1 2 3", nodes...))
	})
}

// What a node says of itself comes through, also when several changes come at once, or the word of one was lost.
func TestChangesAreTold(t *testing.T) {
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, seed)
			defer w.close()
			nodes := three(w, nil)
			told := func(id int, slot int, draining, full bool) func() bool {
				return func() bool {
					for _, n := range nodes {
						if info, ok := n.View().Find(nodeID(id)); !ok || info.Slot != slot || info.Draining != draining || info.Full != full {
							return false
						}
					}
					return true
				}
			}
			var all sync.WaitGroup
			all.Go(func() { nodes[0].SetSlot(4) })
			all.Go(func() { nodes[0].SetDraining(true) })
			all.Go(func() { nodes[0].SetFull(true) })
			all.Wait()
			w.eventually(5*time.Second, "all changes are told", told(1, 4, true, true))
			nodes[0].SetFull(false)
			w.eventually(5*time.Second, "a change back is told", told(1, 4, true, false))
			nodes[1].slot.Store(5) // without a word
			w.eventually(5*time.Second, "a lost word is said again", told(2, 5, false, false))
		})
	}
}

func TestCrashIsSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		nodes := three(w, nil)
		nodes[0].crash()
		start := time.Now()
		w.eventually(10*time.Second, "crash seen", all("2 3", nodes[1:]...))
		t.Logf("crash seen by all after %v", time.Since(start))
	})
}

func TestRestartAtNewAddress(t *testing.T) {
	for _, crash := range []bool{true, false} {
		t.Run(fmt.Sprintf("crash %v", crash), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				defer w.close()
				nodes := three(w, nil)
				if crash {
					nodes[2].crash()
				} else {
					nodes[2].stop()
					<-nodes[2].ended
				}
				again := w.start(3, nodeAddr(33), nodes[2].disk, nil) // no seed names this address
				moved := func() bool {
					for _, n := range []*node{nodes[0], nodes[1], again} {
						info, _ := n.View().Find(nodeID(3))
						if !info.Alive || info.GossipAddr != nodeAddr(33) || info.Boot != 2 || n.alive() != "1 2 3" {
							return false
						}
					}
					return true
				}
				start := time.Now()
				w.eventually(time.Minute, "known at the new address", moved)
				t.Logf("after %v", time.Since(start))
				if again.cluster() != nodes[0].cluster() {
					t.Error("another cluster")
				}
			})
		})
	}
}

func TestLateNodeIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		nodes := three(w, nil)
		late := w.start(4, nodeAddr(4), &disk{}, nil)
		w.eventually(time.Minute, "told", one(append(nodes, late)...))
		if f, _ := late.Founded(); isFounder(&f, late.id) {
			t.Error("a late node is a founder")
		}
		<-late.WhenFounded()
	})
}

func TestExpectOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		lonely := func(o *Options) { o.Expect = 1 }
		alone := w.start(1, nodeAddr(1), &disk{}, func(o *Options) { o.Expect, o.Find = 1, nil })
		w.eventually(time.Second, "founded alone", one(alone))
		// With seeds it asks them first, and joins what is there.
		w.seeds = []string{nodeAddr(1), nodeAddr(2), nodeAddr(3)}
		b := w.start(2, nodeAddr(2), &disk{}, lonely)
		c := w.start(3, nodeAddr(3), &disk{}, lonely)
		w.eventually(time.Minute, "joined", one(alone, b, c))
	})
}

// silentSeeds starts an empty node whose seeds do not answer for an hour, and then removes them from its discovery.
func silentSeeds(t *testing.T) (failure error) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.seeds = []string{nodeAddr(1), nodeAddr(8), nodeAddr(9)}
		n := w.start(1, nodeAddr(1), &disk{}, func(o *Options) { o.Expect = 1 })
		time.Sleep(time.Hour)
		if _, founded := n.Founded(); founded {
			failure = errors.New("the node has started a second cluster")
			return
		}
		if !strings.Contains(n.Trouble(), "remove that seed from KAI_DISCOVERY") {
			t.Errorf("the node says: %s", n.Trouble())
		}
		w.net.set(func() { w.seeds = []string{nodeAddr(1)} })
		w.eventually(time.Minute, "founded", one(n))
	})
	return failure
}

func TestExpectOneWaitsForSilentSeeds(t *testing.T) {
	if err := silentSeeds(t); err != nil {
		t.Error(err)
	}
}

func TestSilentSeedsMutant(t *testing.T) {
	mutant.Catch(t, "second cluster", func() error { return silentSeeds(t) }, "membership.SilentSeeds")
}

func TestSeveralNodesBootstrapBesideADeadSeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.seeds = []string{nodeAddr(1), nodeAddr(2), nodeAddr(9)}
		two := func(o *Options) { o.Expect = 2 }
		a, b := w.start(1, nodeAddr(1), &disk{}, two), w.start(2, nodeAddr(2), &disk{}, two)
		w.eventually(2*time.Minute, "founded", one(a, b))
	})
}

// A node that is added while the only one that it knows restarts waits for that.
func TestExpectOneWithASeedThatRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		alone, joins := func(o *Options) { o.Expect, o.Find = 1, nil }, func(o *Options) { o.Expect = 1 }
		first := w.start(1, nodeAddr(1), &disk{}, alone)
		w.eventually(time.Minute, "founded", one(first))
		first.stop()
		<-first.ended
		w.seeds = []string{nodeAddr(1)}
		second := w.start(2, nodeAddr(2), &disk{}, joins)
		time.Sleep(20 * time.Second)
		first = w.start(1, nodeAddr(1), first.disk, alone)
		w.eventually(time.Minute, "joined", one(first, second))
	})
}

// A seed list that cannot be had is no proof that there is no cluster.
func TestExpectOneWithoutDiscovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		fails := func(context.Context) ([]string, error) { return nil, errors.New("no DNS") }
		n := w.start(1, nodeAddr(1), &disk{}, func(o *Options) { o.Expect, o.Find = 1, fails })
		time.Sleep(5 * time.Minute)
		if n.cluster() != "" || n.Stats().FindFailures == 0 || !n.logs.has("no DNS") || !strings.Contains(n.Trouble(), "no DNS") {
			t.Errorf("founded %q, %+v, %q", n.cluster(), n.Stats(), n.Trouble())
		}
	})
}

// A node that listens on loopback, as it does by default, though its peers are elsewhere, would be a cluster by itself, and so would each of them.
func TestHiddenNodeFoundsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.seeds = []string{nodeAddr(1), nodeAddr(2)}
		n := w.start(1, nodeAddr(1), &disk{}, func(o *Options) { o.Expect, o.Advertise = 1, "127.0.0.1:11213" })
		time.Sleep(5 * time.Minute)
		if n.cluster() != "" || !strings.Contains(n.Trouble(), "KAI_GOSSIP_LISTEN=:11213") || !n.logs.has("level=ERROR", "KAI_GOSSIP_LISTEN") {
			t.Errorf("founded %q, %q", n.cluster(), n.Trouble())
		}
	})
}

// Nor does one whose key is not that of the cluster that it was to join: its clients would find nothing.
func TestOtherKeyFoundsNothing(t *testing.T) {
	for _, key := range []string{"", "0123456789abcdef"} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			defer w.close()
			w.seeds = []string{nodeAddr(1)}
			start := func(i int, key string) *node {
				return w.start(i, nodeAddr(i), &disk{}, func(o *Options) {
					if o.Expect = 1; key != "" {
						o.Keys = [][]byte{[]byte(key)}
					}
				})
			}
			first := start(1, "fedcba9876543210")
			w.eventually(2*time.Minute, "a cluster", one(first))
			w.net.set(func() { w.seeds = []string{nodeAddr(1), nodeAddr(2)} })
			second := start(2, key)
			time.Sleep(5 * time.Minute)
			if second.cluster() != "" || !strings.Contains(second.Trouble(), "different KAI_GOSSIP_KEY") {
				t.Errorf("key %q: founded %q, %q", key, second.cluster(), second.Trouble())
			}
		})
	}
}

// Nor does one that has mistyped the cluster's name, or asks at another port of its nodes.
func TestStrangersSeedFoundsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.seeds = []string{nodeAddr(1)}
		start := func(i int, name string) *node {
			return w.start(i, nodeAddr(i), &disk{}, func(o *Options) { o.Expect, o.Cluster = 1, name })
		}
		first := start(1, "kai")
		w.eventually(2*time.Minute, "a cluster", one(first))
		w.net.set(func() { w.seeds = []string{nodeAddr(1), nodeAddr(2)} })
		second := start(2, "kia")
		time.Sleep(5 * time.Minute)
		if second.cluster() != "" || !strings.Contains(second.Trouble(), "KAI_CLUSTER") || !second.logs.has("level=ERROR", nodeAddr(1)) {
			t.Errorf("founded %q, %q", second.cluster(), second.Trouble())
		}
		w.net.set(func() { w.seeds = []string{nodeAddr(2)} }) // it is to be another cluster
		w.eventually(time.Minute, "another cluster", one(second))
	})
}

// Who waits says why it may wait in vain: the log is not where people look first.
func TestTroubleIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.seeds = []string{nodeAddr(1)}
		n := w.start(1, nodeAddr(1), &disk{}, nil)
		w.eventually(time.Minute, "nobody is found", func() bool { return strings.Contains(n.Trouble(), "no other node") })
		other := w.start(2, nodeAddr(2), &disk{}, nil)
		w.eventually(time.Minute, "it waits for a third, and that is all", func() bool { return n.Trouble()+other.Trouble() == "" })
		other.crash()
		deaf := w.start(3, nodeAddr(3), &disk{}, func(o *Options) {
			o.Find = func(context.Context) ([]string, error) { return []string{nodeAddr(9)}, nil }
		})
		w.eventually(time.Minute, "nobody answers", func() bool { return strings.Contains(deaf.Trouble(), nodeAddr(9)) })
	})
}

// Nor is an empty one: it should hold the node itself.
func TestExpectOneFindsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		n := w.start(1, nodeAddr(1), &disk{}, func(o *Options) { o.Expect = 1 })
		time.Sleep(5 * time.Minute)
		if n.cluster() != "" || !strings.Contains(n.Trouble(), "no addresses") {
			t.Errorf("founded %q, %q", n.cluster(), n.Trouble())
		}
	})
}

// What all nodes ask of a cloud does not grow with their number.
func TestLargeClustersLookSeldom(t *testing.T) {
	w := newWorld(t, 1)
	m, err := New(w.options(1, nodeAddr(1), &disk{}, io.Discard))
	if err != nil {
		t.Fatal(err)
	}
	for i := 1; i <= 1000; i++ {
		m.members.known[nodeID(i)] = &member{info: ring.NodeInfo{Node: ring.Node{ID: nodeID(i)}, Alive: true}}
		if i != 3 && i != 100 && i != 1000 {
			continue
		}
		if a, rate := m.pause(true, 100), float64(crowd)/m.options.Timing.Rejoin.Seconds(); float64(i)/a.Seconds() > 1.3*rate {
			t.Errorf("%d nodes look every %v, together %.1f times a second", i, a, float64(i)/a.Seconds())
		}
	}
}

func TestProposerGoneForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.seeds = []string{nodeAddr(1), nodeAddr(2), nodeAddr(3)}
		// Power fails as the proposer founds: the others have voted, and cannot know.
		saves := 0
		first := &disk{}
		first.fail = func() error {
			if saves++; saves == 2 {
				return errPower
			}
			return nil
		}
		proposer := w.start(1, nodeAddr(1), first, nil)
		b := w.start(2, nodeAddr(2), &disk{}, nil)
		c := w.start(3, nodeAddr(3), &disk{}, nil)
		<-proposer.ended
		if !errors.Is(proposer.err, errPower) {
			t.Fatal(proposer.err)
		}
		time.Sleep(5 * time.Minute)
		for _, n := range []*node{b, c} {
			if n.cluster() != "" || !n.logs.has("level=ERROR", "bootstrap is blocked", "Restart the proposer", string(nodeID(1))) || !strings.Contains(n.Trouble(), "proposer "+string(nodeID(1))) {
				t.Errorf("node %s: cluster %q, %q", n.id, n.cluster(), n.Trouble())
			}
		}
		first.fail = nil
		again := w.start(1, nodeAddr(1), first, nil)
		w.eventually(time.Minute, "founded after all", one(again, b, c))
	})
}
