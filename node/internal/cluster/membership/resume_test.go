package membership

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// sleeping is a registry whose first cluster can hibernate.
type sleeping struct {
	register
	hibernated, takenOver bool
	minNodes              int
}

func (r *sleeping) set(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}

func (r *sleeping) Ground(ctx context.Context) (Ground, error) {
	g, err := r.register.Ground(ctx)
	r.set(func() {
		g.Hibernated, g.TakenOver = r.hibernated && g.Founded != nil, r.takenOver && g.Founded == nil
		g.MinNodes, g.Provisional = r.minNodes, g.resumable()
	})
	return g, err
}

func (r *sleeping) start(w *world, ids ...int) (nodes []*node) {
	for _, i := range ids {
		nodes = append(nodes, w.start(i, nodeAddr(i), &disk{}, func(o *Options) { o.Expect, o.Registry = 3, r }))
	}
	return nodes
}

func TestAnyNumberOfNodesResumes(t *testing.T) {
	for count := 1; count <= 5; count++ {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, uint64(count))
			defer w.close()
			w.seeds = []string{nodeAddr(1), nodeAddr(2), nodeAddr(3)}
			r := &sleeping{register: register{founded: testFounding()}, hibernated: true}
			nodes := r.start(w, []int{1, 2, 3, 4, 5}[:count]...)
			founders := nodes[:min(count, 3)]
			w.eventually(awaitDiscovered+15*time.Second, "they resume", one(founders...))
			f, _ := nodes[0].Founded()
			if f.Generation != testFounding().Generation+1 || len(f.Nodes) != len(founders) {
				t.Errorf("%d nodes have bootstrapped %+v", count, f)
			}
			r.set(func() { r.founded, r.hibernated = &f, false }) // they have loaded the snapshot, and registered
			for _, n := range founders {
				if err := n.Confirm(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			w.eventually(15*time.Second, "the others join", one(nodes...))
		})
	}
}

func TestSingleNodeResumesPromptly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.seeds = []string{nodeAddr(1)}
		r := &sleeping{register: register{founded: testFounding()}, hibernated: true}
		n := w.start(1, nodeAddr(1), &disk{}, func(o *Options) { o.Expect, o.Registry = 1, r })
		w.eventually(5*time.Second, "it resumes", one(n))
	})
}

func TestTooFewNodesWait(t *testing.T) {
	for reason, r := range map[string]*sleeping{
		"":             {register: register{ended: testFounding()}}, // an operator's seal needs Expect nodes
		"does not fit": {register: register{founded: testFounding()}, hibernated: true, minNodes: 4},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			defer w.close()
			w.seeds = []string{nodeAddr(1)}
			nodes := r.start(w, 1, 2)
			time.Sleep(time.Minute)
			if nodes[0].cluster() != "" || !strings.Contains(nodes[0].Trouble(), reason) {
				t.Errorf("cluster %q, trouble %q; want none and %q", nodes[0].cluster(), nodes[0].Trouble(), reason)
			}
			w.eventually(time.Minute, "three bootstrap", one(append(nodes, r.start(w, 3)...)...))
		})
	}
}

// An empty node must not join a hibernated cluster, and leaves its running nodes some time to resume it.
func TestEmptyNodeBesideSleepers(t *testing.T) {
	for _, wakes := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			defer w.close()
			w.seeds = []string{nodeAddr(1)}
			r := &sleeping{}
			old := r.start(w, 1, 2, 3)
			w.eventually(time.Minute, "the first generation", one(old...))
			r.set(func() { r.hibernated = true })
			empty := r.start(w, 4)[0]
			time.Sleep(deferFor - time.Second)
			if empty.cluster() != "" {
				t.Fatal("the empty node did not wait")
			}
			r.set(func() { r.hibernated = !wakes })
			w.eventually(time.Minute, "it has a cluster", one(empty))
			if joined := empty.cluster() == old[0].cluster(); joined != wakes {
				t.Errorf("old nodes resumed: %t; the empty node joined them: %t", wakes, joined)
			}
		})
	}
}
