package sim

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/replication/session"
	"kai/node/internal/test/simtest"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// contention is clients on all three nodes that each send ordered groups of sets, and others that set key 0 alone.
type contention struct {
	name            string
	clients, others int
	keys            func(client int, r *rng) []int
	// The most that it may cost: in times an uncontended call, and in percent of the sets that are written alone.
	maxCalls, maxAlone int
}

// contentionCost is what a contention has cost, in simulated time.
type contentionCost struct {
	perCall, median, slowest time.Duration
	requestsPerSet           float64 // between nodes
	alone                    int     // percent of the groups' sets
	perSingle                time.Duration
}

func keysFrom(first, n int) (keys []int) {
	for i := range n {
		keys = append(keys, first+i)
	}
	return keys
}

func sameKeys(int, *rng) []int { return keysFrom(0, 100) }

func keysOutOf(n int) func(int, *rng) []int {
	return func(_ int, r *rng) (keys []int) {
		for len(keys) < 100 {
			if k := r.intn(n); !slices.Contains(keys, k) {
				keys = append(keys, k)
			}
		}
		return keys
	}
}

// setAll sets keys as a connection does, and returns how long that took.
func (s *stage) setAll(client session.Session, arrived *time.Duration, keys []int) time.Duration {
	ops, results := make([]record.Op, len(keys)), make([]record.Result, len(keys))
	for i, k := range keys {
		ops[i] = record.Op{Kind: record.Set, Key: fmt.Append(nil, "key", k), Value: []byte("v")}
	}
	*arrived = clock.Now()
	session.Complete(client, ops, results)
	if i := slices.IndexFunc(results, func(res record.Result) bool { return res.Status != record.Stored }); i >= 0 {
		s.t.Errorf("set %d: %+v", i, results[i])
	}
	return clock.Now() - *arrived
}

func (c contention) play(t *testing.T) (cost contentionCost) {
	const calls = 6
	s := newStage(t, func(cfg *Config) {
		cfg.Partitions, cfg.heartbeat, cfg.Timeout = 16, 250*time.Millisecond, 2*time.Second
	})
	defer s.end()
	var requests, sets, singles atomic.Int64
	s.delay(func(int, int, *message.Call) time.Duration { requests.Add(1); return 0 })
	open := func(i int, ordered bool) (session.Session, *time.Duration) {
		arrived := new(time.Duration)
		return s.node(i % 3).Coordinator.Open(session.Client{
			Arrival: func() (time.Duration, bool) { return *arrived, false },
			Closed:  func() bool { return false }, InOrder: func() bool { return ordered },
		}), arrived
	}
	var clients, others sync.WaitGroup
	var done atomic.Bool
	took, began := make([]time.Duration, calls*c.clients), time.Now()
	for i := range c.clients {
		clients.Go(func() {
			client, arrived := open(i, true)
			defer client.Close()
			r := rng{seed: mix(1, uint64(i))}
			for call := range calls {
				keys := c.keys(i, &r)
				sets.Add(int64(len(keys)))
				took[calls*i+call] = s.setAll(client, arrived, keys)
			}
		})
	}
	for i := range c.others {
		others.Go(func() {
			client, arrived := open(i, false)
			defer client.Close()
			for ; !done.Load(); singles.Add(1) {
				s.setAll(client, arrived, []int{0})
			}
		})
	}
	clients.Wait()
	all := time.Since(began)
	done.Store(true)
	others.Wait()
	alone := sets.Load()
	for i := range 3 {
		alone -= int64(s.node(i).Coordinator.Counters().OrderedMutations.Load())
	}
	slices.Sort(took)
	return contentionCost{
		perCall: all / time.Duration(len(took)), median: took[len(took)/2], slowest: took[len(took)-1],
		requestsPerSet: float64(requests.Load()) / float64(sets.Load()+singles.Load()),
		alone:          int(100 * alone / sets.Load()),
		perSingle:      all * time.Duration(c.others) / time.Duration(max(singles.Load(), 1)),
	}
}

// Groups with the same keys take turns. They must not spoil each other's holds until they are written key by key.
func TestContendedBatches(t *testing.T) {
	measure := func(t *testing.T, c contention) (cost contentionCost) {
		simtest.Run(t, 1, func(t *testing.T) { cost = c.play(t) })
		t.Logf("%v a call, median %v, slowest %v; %.1f requests a set, %d%% alone; %v a single write",
			cost.perCall, cost.median, cost.slowest, cost.requestsPerSet, cost.alone, cost.perSingle)
		return cost
	}
	uncontended := measure(t, contention{clients: 1, keys: sameKeys}).perCall
	for _, c := range []contention{
		{"same keys", 8, 0, sameKeys, 4, 5},
		{"many clients", 24, 0, sameKeys, 4, 5},
		{"shuffled keys", 8, 0, keysOutOf(100), 4, 5},
		{"some shared keys", 8, 0, keysOutOf(2000), 4, 8},
		{"beside single writes", 8, 3, sameKeys, 10, 20},
	} {
		t.Run(c.name, func(t *testing.T) {
			cost := measure(t, c)
			if cost.perCall > time.Duration(c.maxCalls)*uncontended || cost.alone > c.maxAlone {
				t.Errorf("%v a call instead of %v, and %d%% of the sets alone", cost.perCall, uncontended, cost.alone)
			}
		})
	}
}
