package membership

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/mutant"
)

const sleepersSnapshot = "final"

// resumers explores the bootstrap of empty nodes after a hibernation. Besides the foundry's faults, nodes are lost with
// their disks. It stands in for package resume: a provisional cluster is registered once a majority of its nodes has
// joined it, and a node gives up when another cluster is registered or no such majority is left.
type resumers struct {
	*foundry
	ids        []ring.NodeID
	hired      int
	registered *ring.Founding
}

func (r *resumers) ground() Ground {
	if f := r.registered; f != nil {
		return Ground{Generation: f.Generation, Founded: f}
	}
	old := &ring.Founding{ClusterID: strings.Repeat("f", 32), Generation: 1}
	return Ground{Generation: 1, Founded: old, Hibernated: true, Provisional: true, Snapshot: sleepersSnapshot}
}

// replace gives place i an empty disk and a new id. The new node gets the messages that were sent to its address.
func (r *resumers) replace(i int) {
	r.hired++
	id := nodeID(r.rand.IntN(1000)<<16 | r.hired)
	for k := range r.flight {
		if r.flight[k].to == r.ids[i] {
			r.flight[k].to = id
		}
	}
	r.ids[i], r.disks[i], r.nodes[i] = id, &disk{}, nil
}

func (r *resumers) boot(i int) {
	g, err := newGenesis(&Options{
		Self: ring.NodeInfo{Node: ring.Node{ID: r.ids[i]}}, Cluster: "kai", Store: r.disks[i], Expect: r.expect,
		Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 64, VNodes: 16, Logger: silent, Registry: onlyRegistry{},
	})
	if err != nil {
		r.t.Fatal(err)
	}
	g.newID = func() string { return fmt.Sprintf("%032x", r.rand.Uint64()) }
	r.nodes[i] = g
}

// advance takes package resume's next step for a node of a provisional cluster.
func (r *resumers) advance(g *genesis) ([]outgoing, error) {
	f, present, joined := g.founded(), 0, 0
	for i, id := range r.ids {
		if isFounder(f, id) {
			present++
			if own := r.disks[i].state.Founded; own != nil && own.ClusterID == f.ClusterID {
				joined++
			}
		}
	}
	if r.registered == nil && joined > len(f.Nodes)/2 && r.chance(0.2) {
		r.registered = f
	}
	switch {
	case r.registered != nil && r.registered.ClusterID == f.ClusterID:
		return g.confirm()
	case r.registered != nil || present <= len(f.Nodes)/2:
		return nil, ErrAbandoned
	}
	return nil, nil
}

func (r *resumers) act(i int) (out []outgoing, err error) {
	switch g := r.nodes[i]; {
	case g.founded() != nil && g.state.Provisional && r.chance(0.2):
		return r.advance(g)
	case r.chance(0.2):
		return g.onGround(r.now, r.ground())
	case r.chance(0.3):
		return g.tick(r.now, r.sight(i), true)
	}
	for _, at := range r.rand.Perm(len(r.flight)) {
		if o := r.flight[at]; o.to == r.ids[i] {
			if !r.chance(r.trouble) { // otherwise it arrives again
				r.flight = append(r.flight[:at], r.flight[at+1:]...)
			}
			m, err := decodeMessage(encodeMessage(o.message))
			if err != nil || r.chance(r.trouble) {
				return nil, err
			}
			return r.nodes[i].receive(r.now, m)
		}
	}
	return nil, nil
}

func (r *resumers) step() error {
	r.now = r.now.Add(time.Duration(r.rand.IntN(1000)) * time.Millisecond)
	i := r.rand.IntN(len(r.nodes))
	switch {
	case r.nodes[i] == nil:
		r.boot(i)
		return nil
	case r.registered == nil && r.chance(r.trouble/5):
		r.replace(i)
		return nil
	case r.chance(r.trouble / 3):
		r.powerFails(i)
	}
	out, err := r.act(i)
	r.flight = append(r.flight, out...)
	switch s := r.disks[i].state; {
	case s.Founded != nil && !s.Provisional && (r.registered == nil || !equalFounding(s.Founded, r.registered)):
		return fmt.Errorf("node %s may serve in cluster %s, which is not registered", r.ids[i], s.Founded.ClusterID)
	case s.Founded != nil && s.Founded.Snapshot != sleepersSnapshot:
		return fmt.Errorf("node %s starts from snapshot %q", r.ids[i], s.Founded.Snapshot)
	case r.nodes[i].claim != nil:
		return fmt.Errorf("node %s writes to the registry before its load", r.ids[i])
	case errors.Is(err, errPower):
		r.nodes[i] = nil
	case errors.Is(err, ErrAbandoned):
		r.replace(i)
	default:
		return err
	}
	return nil
}

func exploreResume(t *testing.T, seed uint64, nodes, expect int) error {
	r := &resumers{foundry: newFoundry(t, seed, 0, expect, silent)}
	r.ids, r.disks, r.nodes = make([]ring.NodeID, nodes), make([]*disk, nodes), make([]*genesis, nodes)
	for i := range nodes {
		r.replace(i)
	}
	r.trouble = []float64{0.02, 0.1, 0.3}[seed%3]
	for range 100 + r.rand.IntN(600) {
		if err := r.step(); err != nil {
			return err
		}
	}
	r.trouble = 0
	for range 20000 {
		if err := r.step(); err != nil {
			return err
		}
		done := true
		for _, d := range r.disks {
			done = done && d.state.Founded != nil && !d.state.Provisional
		}
		if done {
			return nil
		}
	}
	return errors.New("some node never serves, although all are up and the network works")
}

func TestResumeSurvivesEveryInterleaving(t *testing.T) {
	for _, c := range []struct{ nodes, expect int }{{1, 3}, {2, 3}, {3, 3}, {5, 3}, {4, 1}, {6, 5}} {
		for seed := range *foundings {
			if err := exploreResume(t, seed, c.nodes, c.expect); err != nil {
				t.Fatalf("%d nodes, expecting %d, seed %d: %v", c.nodes, c.expect, seed, err)
			}
		}
	}
}

func TestResumeExplorationCatchesMutants(t *testing.T) {
	for name, symptom := range map[string]string{
		"membership.Unlisted": "which is not registered",
		"membership.Orphan":   "some node never serves",
	} {
		t.Run(name, func(t *testing.T) {
			mutant.CatchSeed(t, symptom, func(seed uint64) error { return exploreResume(t, seed, 4, 3) }, name)
		})
	}
}

// staggered starts three empty nodes with a gap between them. All must be initial nodes of the resumed cluster.
func staggered(expect, seeds int, gap time.Duration) func(*world) error {
	return func(w *world) error {
		w.seeds = []string{nodeAddr(1), nodeAddr(2), nodeAddr(3)}[:seeds]
		r := &sleeping{register: register{founded: testFounding()}, hibernated: true}
		var nodes []*node
		for i := 1; i <= 3; i++ {
			nodes = append(nodes, w.start(i, nodeAddr(i), &disk{}, func(o *Options) {
				o.Expect, o.Registry = expect, r
			}))
			time.Sleep(gap)
		}
		f, _ := nodes[0].Founded()
		if len(f.Nodes) != 3 || !one(nodes...)() || !nodes[2].Provisional() {
			return fmt.Errorf("resumed on %d nodes; provisional: %t", len(f.Nodes), nodes[2].Provisional())
		}
		return nil
	}
}

func TestWaitForNodesIsBounded(t *testing.T) {
	for name, c := range map[string]struct {
		expect, seeds int
		wait          time.Duration
	}{
		"nothing announces more": {1, 1, 0},
		"expected":               {3, 1, awaitExpected},
		"discovered":             {1, 3, awaitDiscovered},
		"both":                   {3, 3, awaitDiscovered},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			defer w.close()
			w.seeds = []string{nodeAddr(1), nodeAddr(2), nodeAddr(3)}[:c.seeds]
			r := &sleeping{register: register{founded: testFounding()}, hibernated: true}
			n := w.start(1, nodeAddr(1), &disk{}, func(o *Options) {
				o.Expect, o.Registry = c.expect, r
			})
			if time.Sleep(c.wait); n.cluster() != "" {
				t.Errorf("%s: the node did not wait %s", name, c.wait)
			}
			w.eventually(2*time.Second, name+": it resumes alone", n.Provisional)
			if err := n.Confirm(t.Context()); err != nil || n.Provisional() || n.disk.state.Provisional {
				t.Errorf("%s: still provisional after Confirm: %v", name, err)
			}
		})
	}
}

// TestResumeIgnoresNodesThatCannotServe leaves one node of a provisional cluster in gossip, as a hung disk does.
func TestResumeIgnoresNodesThatCannotServe(t *testing.T) {
	for name, announce := range map[string]func(*Membership, bool){
		"hung": (*Membership).SetHung, "draining": (*Membership).SetDraining,
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			defer w.close()
			w.seeds = []string{nodeAddr(1)}
			r := &sleeping{register: register{founded: testFounding()}, hibernated: true}
			start := func(i int) *node {
				return w.start(i, nodeAddr(i), &disk{}, func(o *Options) {
					o.Expect, o.Registry = 1, r
				})
			}
			first := start(1)
			w.eventually(5*time.Second, name+": the first node resumes", first.Provisional)
			second := start(2)
			if time.Sleep(2 * awaitDiscovered); second.cluster() != "" {
				t.Fatalf("%s: the second node did not wait for the first", name)
			}
			announce(first.Membership, true)
			w.eventually(awaitDiscovered, name+": the second node resumes without it", second.Provisional)
		})
	}
}
