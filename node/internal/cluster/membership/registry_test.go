package membership

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
)

// register is a registry in memory, out of order for a while.
type register struct {
	mu      sync.Mutex
	founded *ring.Founding
	ended   *ring.Founding
	calls   int
	fails   int // the first calls
}

func (r *register) call() error {
	time.Sleep(30 * time.Millisecond)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.calls++; r.calls <= r.fails {
		return errors.New("the bucket is out of order")
	}
	return nil
}

func (r *register) Ground(context.Context) (g Ground, err error) {
	if err := r.call(); err != nil {
		return g, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.founded != nil:
		g = Ground{Generation: r.founded.Generation, Founded: r.founded}
	case r.ended != nil:
		g = Ground{Generation: r.ended.Generation, Ended: r.ended.ClusterID}
	}
	return g, nil
}

func (r *register) Claim(_ context.Context, f ring.Founding) (ring.Founding, error) {
	err := r.call()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.founded == nil {
		r.founded = &f
	}
	if r.calls == r.fails+3 {
		err = errors.New("the answer is lost")
	}
	return *r.founded, err
}

// Two halves of a group that are cut off from each other could found a cluster each: one does, and the other joins it when the network is whole.
func TestRegistryAmongHalves(t *testing.T) {
	for seed := range uint64(8) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, seed)
			defer w.close()
			r := &register{fails: int(seed) * 3}
			w.seeds = []string{nodeAddr(1), nodeAddr(2), nodeAddr(3), nodeAddr(4)}
			half := map[string]bool{nodeAddr(1): true, nodeAddr(2): true}
			w.net.set(func() { w.net.cut = func(a, b string) bool { return half[a] != half[b] } })
			for i := 1; i <= 4; i++ {
				w.start(i, nodeAddr(i), &disk{}, func(o *Options) { o.Expect, o.Registry = 2, r })
			}
			first := func() int {
				n := 0
				for _, node := range w.nodes {
					if node.cluster() != "" {
						n++
					}
				}
				return n
			}
			w.eventually(3*time.Minute, "one half founds a cluster", func() bool { return first() == 2 })
			time.Sleep(time.Minute)
			if first() != 2 {
				t.Fatalf("seed %d: %d nodes are founded", seed, first())
			}
			w.net.set(func() { w.net.cut = func(string, string) bool { return false } })
			w.eventually(3*time.Minute, "the other joins it", func() bool { return first() == 4 })
			for _, n := range w.nodes {
				if n.cluster() != r.founded.ClusterID {
					t.Errorf("seed %d: node %s is in %s, the registry has %s", seed, n.id, n.cluster(), r.founded.ClusterID)
				}
			}
		})
	}
}

// Nodes of the next generation start while those of the last one, which has ended, still run. They found a cluster of their own, of other settings perhaps; and who comes later joins that.
func TestNextGenerationBesideTheLast(t *testing.T) {
	for _, partitions := range []int{64, 128} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			defer w.close()
			r := &register{}
			w.seeds = []string{nodeAddr(1), nodeAddr(4)}
			start := func(partitions int, ids ...int) (nodes []*node) {
				for _, i := range ids {
					nodes = append(nodes, w.start(i, nodeAddr(i), &disk{}, func(o *Options) { o.Registry, o.Partitions = r, partitions }))
				}
				return nodes
			}
			old := start(64, 1, 2, 3)
			w.eventually(time.Minute, "the first generation", one(old...))
			r.mu.Lock()
			r.ended, r.founded = r.founded, nil
			r.mu.Unlock()
			next := start(partitions, 4, 5, 6)
			w.eventually(time.Minute, "the second", one(next...))
			next = append(next, start(partitions, 7)...)
			w.eventually(time.Minute, "one more", one(next...))
			if f, _ := next[3].Founded(); f.Generation != 2 {
				t.Errorf("they have joined generation %d", f.Generation)
			}
		})
	}
}

// The first node of another cluster, with the name and the bucket of one that serves somewhere, must not lead anybody to end that.
func TestNameIsTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.seeds = []string{nodeAddr(1)}
		n := w.start(1, nodeAddr(1), &disk{}, func(o *Options) { o.Expect, o.Registry = 1, &register{founded: testFounding()} })
		w.eventually(time.Minute, "it says what to do", func() bool { return strings.Contains(n.Trouble(), "a KAI_CLUSTER of its own") })
	})
}

// A bucket that refuses keeps a new cluster from its founding; whoever asks a node why it is not ready hears of it.
func TestSilentRegistryIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.seeds = []string{nodeAddr(1)}
		n := w.start(1, nodeAddr(1), &disk{}, func(o *Options) { o.Expect, o.Registry = 1, &register{fails: 20} })
		w.eventually(time.Minute, "it says why", func() bool { return strings.Contains(n.Trouble(), "the bucket is out of order") })
		w.eventually(10*time.Minute, "it is founded, and says no more", func() bool { return n.cluster() != "" && !strings.Contains(n.Trouble(), "bucket") })
	})
}

// readOnly is a bucket that nobody may write to.
type readOnly struct{ register }

func (*readOnly) Claim(context.Context, ring.Founding) (f ring.Founding, err error) {
	return f, errors.New("access denied")
}

// Who cannot write to the bucket may try without one. The node that asked it cannot know what became of that: it says what to do.
func TestRegistryIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.seeds = []string{nodeAddr(1)}
		n := w.start(1, nodeAddr(1), &disk{}, func(o *Options) { o.Expect, o.Registry = 1, &readOnly{} })
		w.eventually(time.Minute, "it says why", func() bool { return strings.Contains(n.Trouble(), "access denied") })
		n.stop()
		<-n.ended
		n = w.start(1, nodeAddr(1), n.disk, func(o *Options) { o.Expect = 1 })
		w.eventually(time.Minute, "it says what to do", func() bool { return strings.Contains(n.Trouble(), "KAI_BACKUP_URL") })
		if n.cluster() != "" {
			t.Error("it is founded, though the bucket may have another founding")
		}
		n.stop()
		<-n.ended
		n = w.start(1, nodeAddr(1), n.disk, func(o *Options) { o.Expect, o.Registry = 1, &register{} })
		w.eventually(time.Minute, "with a bucket it goes on", func() bool { return n.cluster() != "" })
	})
}

// deniedClaims counts and rejects every claim.
type deniedClaims struct {
	register
	claims atomic.Int32
}

func (r *deniedClaims) Claim(context.Context, ring.Founding) (ring.Founding, error) {
	r.claims.Add(1)
	return ring.Founding{}, errors.New("access denied")
}

func TestRejectedClaimsBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		w.seeds = []string{nodeAddr(1), nodeAddr(2), nodeAddr(3)}
		r := &deniedClaims{}
		for i := 1; i <= 3; i++ {
			w.start(i, nodeAddr(i), &disk{}, func(o *Options) { o.Registry = r })
		}
		time.Sleep(70 * time.Second)
		if n := r.claims.Load(); n < 3 || n > 15 {
			t.Errorf("%d claims in 70 s", n)
		}
	})
}
