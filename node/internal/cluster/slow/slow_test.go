package slow

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/replication/pace"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/message"
)

// world is a cluster of detectors named a, b, c and so on, with instant gossip.
type world struct {
	t       *testing.T
	nodes   map[ring.NodeID]*node
	mu      sync.Mutex
	infos   []ring.NodeInfo
	log     strings.Builder
	updates int // of gossip
}

type node struct {
	*Detector
	table   pace.Table
	view    atomic.Pointer[ring.View]
	queries *query.Service
	// stalls stops the node for 200 ms of every 500.
	stalls atomic.Bool
	// latency is that of its clients, or 0 without clients.
	latency, received atomic.Int64
	// distance is the round trip to it, and transfers what its bulk connection adds.
	distance, transfers atomic.Int64
}

func (n *node) Send(call *message.Call) {
	n.received.Add(1)
	var wait time.Duration
	if n.stalls.Load() {
		wait = 200*time.Millisecond - clock.Now()%(500*time.Millisecond)
	}
	if wait += time.Duration(n.distance.Load()); call.Bulk {
		wait += time.Duration(n.transfers.Load() * (n.received.Load() % 3))
	}
	held := *call
	time.AfterFunc(wait, func() { n.queries.Serve(&held) })
}

func (*node) Flush()        {}
func (*node) Healthy() bool { return true }

func (w *world) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.log.Write(line)
}

func play(t *testing.T, size int, story func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, nodes: map[ring.NodeID]*node{}}
		for i := range size {
			id := ring.NodeID(rune('a' + i))
			w.nodes[id], w.infos = &node{}, append(w.infos, ring.NodeInfo{Node: ring.Node{ID: id}, Alive: true})
		}
		w.gossip("a", func(*ring.NodeInfo) {})
		for id := range w.nodes {
			w.build(id)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		for _, n := range w.nodes {
			running.Go(func() { _ = n.Run(ctx) }) // returns nil
		}
		defer running.Wait()
		defer cancel()
		story(w)
	})
}

func (w *world) build(id ring.NodeID) {
	n := w.nodes[id]
	for other := range w.nodes {
		n.table.Node(other)
	}
	n.queries = query.New(query.Options{Self: id, Peers: func(to ring.NodeID) quorum.Replica { return w.nodes[to] }})
	var requests uint64
	var seconds float64
	n.Detector = New(Options{
		Self: id, View: n.view.Load, Pace: &n.table, Queries: n.queries,
		Logger:   slog.New(slog.NewTextHandler(w, nil)),
		Announce: func(slow bool) { w.gossip(id, func(info *ring.NodeInfo) { info.Slow = slow }) },
		ShortestTrip: func(to ring.NodeID) time.Duration {
			return time.Duration(max(n.distance.Load(), w.nodes[to].distance.Load()))
		},
		Clients: func() (uint64, float64) {
			if latency := time.Duration(n.latency.Load()); latency > 0 {
				requests, seconds = requests+1, seconds+latency.Seconds()
			}
			return requests, seconds
		},
	})
}

func (w *world) gossip(id ring.NodeID, change func(*ring.NodeInfo)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.infos = slices.Clone(w.infos)
	change(&w.infos[id[0]-'a'])
	w.updates++
	for self, n := range w.nodes {
		n.view.Store(&ring.View{Self: self, Nodes: w.infos})
	}
}

// lag leaves a call of each judge to each suspect unanswered until end is called.
func (w *world) lag(judges, suspects string) (end func()) {
	var owing []*pace.Node
	for _, judge := range judges {
		for _, suspect := range suspects {
			if n := w.nodes[ring.NodeID(judge)].table.Node(ring.NodeID(suspect)); n.Outrun(clock.Now()) {
				owing = append(owing, n)
			}
		}
	}
	return func() {
		for _, n := range owing {
			n.Answered(clock.Now())
		}
	}
}

// expect waits, and then checks on every node who has handed over and whose clients suffer.
func (w *world) expect(wait time.Duration, slow, suffering string) {
	w.t.Helper()
	synctest.Sleep(wait)
	for id, n := range w.nodes {
		handedOver := ""
		for _, peer := range n.table.Nodes() {
			if peer.HandedOver.Load() {
				handedOver += string(peer.ID)
			}
		}
		suffers := n.Suffering()
		if handedOver != slow || n.Slow() != strings.Contains(slow, string(id)) ||
			suffers != strings.Contains(suffering, string(id)) {
			w.t.Fatalf("node %s: handed over %q, slow %t, suffering %t; want %q slow and %q suffering",
				id, handedOver, n.Slow(), suffers, slow, suffering)
		}
	}
}

// hold is expect for every second of a period.
func (w *world) hold(period time.Duration, slow, suffering string) {
	w.t.Helper()
	for range period / time.Second {
		w.expect(time.Second, slow, suffering)
	}
}

func TestASlowNodeHandsOverAndReturns(t *testing.T) {
	play(t, 3, func(w *world) {
		end := w.lag("ab", "c")
		w.hold(5*time.Second, "", "")
		w.expect(5*time.Second, "c", "")
		w.hold(time.Minute, "c", "") // it answers at once, as with a slow disk
		if a := w.nodes["a"]; fmt.Sprint(a.Suspects(), a.Avoided("b"), a.Avoided("c")) != "[c] 0 1" {
			t.Errorf("suspects %v, b avoided %v, c avoided %v", a.Suspects(), a.Avoided("b"), a.Avoided("c"))
		}
		end()
		w.hold(15*time.Second, "c", "")
		w.expect(15*time.Second, "", "")
		log := w.log.String()
		if strings.Count(log, "node is slow") != 3 || strings.Count(log, "no longer") != 3 || w.updates != 1+2 {
			t.Errorf("%d gossip updates, and this log:\n%s", w.updates, log)
		}
		before := w.nodes["c"].received.Load()
		if w.hold(time.Minute, "", ""); w.nodes["c"].received.Load() != before {
			t.Error("the complaints continue")
		}
	})
}

func TestWhoCountsAsSlow(t *testing.T) {
	for name, c := range map[string]struct {
		size int
		lags []string // judges>suspects, one after the other
		slow string
	}{
		"one bad link":                       {3, []string{"a>c", "c>a"}, ""},
		"its own opinion":                    {3, []string{"ac>c"}, ""},
		"two nodes":                          {2, []string{"ab>b"}, ""},
		"everyone avoids everyone":           {3, []string{"abc>abc"}, ""},
		"two judges that avoid everyone":     {7, []string{"ab>cdefg"}, ""},
		"a starved node blames its peers":    {3, []string{"c>ab", "ab>c"}, "c"},
		"a slow node is no judge":            {5, []string{"ab>e", "ce>d"}, "e"},
		"two of five":                        {5, []string{"abc>de"}, "de"},
		"more judges than the suspect keeps": {26, []string{"abcdefghijklmnopqrstuvwxy>z"}, "z"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, c.size, func(w *world) {
				for _, lag := range c.lags {
					judges, suspects, _ := strings.Cut(lag, ">")
					w.lag(judges, suspects)
					time.Sleep(15 * time.Second)
				}
				w.hold(time.Minute, c.slow, "")
				for id, n := range w.nodes {
					if got := n.received.Load(); got > 3*maxJudges*105 { // in at most 105 s
						t.Errorf("node %s received %d complaints", id, got)
					}
				}
			})
		})
	}
}

func TestOnlyAMinorityCountsAsSlow(t *testing.T) {
	play(t, 6, func(w *world) {
		for i, want := range []string{"a", "ab", "", ""} {
			w.gossip(ring.NodeID(rune('a'+i)), func(n *ring.NodeInfo) { n.Slow = true })
			w.expect(2*idleInterval, want, "")
		}
	})
}

func TestBriefLagsChangeNothing(t *testing.T) {
	play(t, 3, func(w *world) {
		for range 200 { // each lag is followed by a penalty of six times its length
			end := w.lag("ab", "c")
			time.Sleep(20 * time.Millisecond)
			end()
			w.expect(310*time.Millisecond, "", "")
		}
	})
}

func TestWhoseClientsSuffer(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		stalls                           bool
		own, others, distance, transfers time.Duration
		suffering, withoutClients        string
	}{
		"a starved process sees nothing": {stalls: true, own: ms, others: ms, suffering: "c", withoutClients: "c"},
		"starved, and the others idle":   {stalls: true, own: ms, suffering: "c", withoutClients: "c"},
		"its requests take long":         {own: 50 * ms, others: ms, suffering: "c"},
		"the others have no clients":     {own: 50 * ms},
		"slower, but below the floor":    {own: 8 * ms, others: ms},
		"the others do no better":        {stalls: true, own: 80 * ms, others: 50 * ms},
		"transfers delay no client":      {own: ms, others: ms, transfers: 100 * ms},
		"distant, with fast clients":     {own: ms, others: ms, distance: 30 * ms},
		"distant, with all the clients":  {own: 30 * ms, distance: 30 * ms},
		"distant, with slow clients": {
			own: 30 * ms, others: ms, distance: 30 * ms, suffering: "c", withoutClients: "c",
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 3, func(w *world) {
				slow := w.nodes["c"]
				slow.stalls.Store(c.stalls)
				slow.latency.Store(int64(c.own))
				slow.distance.Store(int64(c.distance))
				slow.transfers.Store(int64(c.transfers))
				w.nodes["a"].latency.Store(int64(c.others))
				w.nodes["b"].latency.Store(int64(c.others))
				end := w.lag("ab", "c")
				w.expect(25*time.Second, "c", c.suffering)
				slow.latency.Store(0) // the load balancer takes its clients away
				w.hold(minHold, "c", c.suffering)
				if c.suffering != c.withoutClients {
					time.Sleep(20 * time.Second)
				}
				w.hold(time.Minute, "c", c.withoutClients)
				end()
				w.expect(30*time.Second, "", "")
			})
		})
	}
}

// A node whose clients suffer whenever it has some must not enter and leave the load balancer all the time.
func TestRelapsesLengthenTheSuffering(t *testing.T) {
	play(t, 3, func(w *world) {
		w.nodes["a"].latency.Store(int64(time.Millisecond))
		w.nodes["b"].latency.Store(int64(time.Millisecond))
		w.lag("ab", "c")
		returns, was := 0, false
		for range 1200 {
			suffers := w.nodes["c"].Suffering()
			if w.nodes["c"].latency.Store(0); !suffers {
				w.nodes["c"].latency.Store(int64(50 * time.Millisecond))
			}
			if was && !suffers {
				returns++
			}
			was = suffers
			time.Sleep(time.Second)
		}
		if returns < 3 || returns > 8 {
			t.Errorf("the node returned %d times in 20 minutes", returns)
		}
	})
}

func TestTheVerdictNeedsHealthyPeers(t *testing.T) {
	for _, fail := range []func(*ring.NodeInfo){
		func(n *ring.NodeInfo) { n.Alive = false }, func(n *ring.NodeInfo) { n.Hung = true },
	} {
		play(t, 3, func(w *world) {
			w.nodes["c"].stalls.Store(true)
			w.lag("ab", "c")
			w.expect(25*time.Second, "c", "c")
			w.gossip("b", fail)
			w.hold(time.Minute, "", "")
		})
	}
}

func TestRelapsesLengthenTheVerdict(t *testing.T) {
	var holds []time.Duration
	v, now := verdict{}, time.Now()
	for _, pause := range []time.Duration{0, 20, 20, 20, 20, 20, 20, 400} {
		now = now.Add(pause * time.Second)
		v.complaints = map[ring.NodeID]received{"a": {at: now}, "b": {at: now}}
		began := now
		for v.update(now, 0, nil); v.slow.holds; v.update(now, 0, nil) {
			now = now.Add(time.Second)
		}
		holds = append(holds, now.Sub(began)-complaintValid)
	}
	if got := fmt.Sprint(holds); got != "[10s 20s 40s 1m20s 2m40s 5m0s 5m0s 10s]" {
		t.Error(got)
	}
}

func TestRemoteFollowsGossip(t *testing.T) {
	play(t, 4, func(w *world) {
		for id, zone := range map[ring.NodeID]string{"a": "1", "b": "1", "c": "2"} {
			w.gossip(id, func(n *ring.NodeInfo) { n.Zone = zone })
		}
		time.Sleep(2 * idleInterval)
		a := &w.nodes["a"].table
		a.Retain(func(id ring.NodeID) bool { return id != "c" })
		a.Node("c")
		time.Sleep(2 * idleInterval)
		for id, want := range map[ring.NodeID]string{"a": "c", "b": "c", "c": "ab", "d": ""} {
			remote := ""
			for _, n := range w.nodes[id].table.Nodes() {
				if n.Remote.Load() {
					remote += string(n.ID)
				}
			}
			if remote != want {
				t.Errorf("node %s takes %q for remote, want %q", id, remote, want)
			}
		}
	})
}
