package health

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
	"kai/node/internal/base/histogram"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/cluster/query"
	"kai/node/internal/frontend/memcache"
	"kai/node/internal/lifecycle"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/message"
)

// fleet is a cluster of real monitors and query services on a fake network.
type fleet struct {
	nodes           []*member
	queries, answer atomic.Int64 // between nodes: their number, and the bytes of their answers

	mu   sync.Mutex
	view ring.View
}

type member struct {
	*Monitor
	fleet   *fleet
	service *query.Service
	stop    context.CancelFunc
	tamper  func(answer *message.Call) // set before any query

	down, hung atomic.Bool
	unready    atomic.Bool
	fast, slow atomic.Uint64 // gets of 40 µs, and failed sets of 101 ms
	refused    atomic.Uint64
	shedding   atomic.Uint64
	probes     atomic.Int64
	bucket     atomic.Pointer[func(context.Context) error]
}

func (m *member) Latencies(emit func(string, string, []uint64, float64)) {
	var fast, slow [len(memcache.LatencyBounds) + 1]uint64
	fast[0], slow[11] = m.fast.Load(), m.slow.Load()
	emit("get", "ok", fast[:], 0)
	emit("set", "unknown", slow[:], 0)
}

func (m *member) FineLatencies() (counts histogram.Counts) {
	counts[histogram.Index(40*time.Microsecond)] = m.fast.Load()
	counts[histogram.Index(101*time.Millisecond)] = m.slow.Load()
	return counts
}

func (m *member) Counters(emit func(name string, n uint64)) {
	emit("kai_shedding_seconds", m.shedding.Load())
}

func (m *member) Refusals(emit func(cause, fix string, count uint64)) {
	emit("too_large", "store less", m.refused.Load())
}

func (m *member) Send(call *message.Call) {
	m.fleet.queries.Add(1)
	done := call.Completion
	call.Completion = cluster.Completion(func(c *message.Call) {
		if m.tamper != nil {
			m.tamper(c)
		}
		m.fleet.answer.Add(int64(len(c.Reply.Items)))
		done.Done(c)
	})
	if !m.hung.Load() {
		m.service.Serve(call)
	}
}

func (m *member) Flush()        {}
func (m *member) Healthy() bool { return !m.down.Load() }

func (f *fleet) View() *ring.View {
	f.mu.Lock()
	defer f.mu.Unlock()
	return new(f.view)
}

func (f *fleet) gossip(i int, change func(*ring.NodeInfo)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.view.Nodes = slices.Clone(f.view.Nodes)
	change(&f.view.Nodes[i])
}

// newFleet must be called in a synctest bubble. Without run, the monitors only answer.
func newFleet(t *testing.T, size int, run bool) *fleet {
	f, base := &fleet{}, flawless(size)
	members := map[ring.NodeID]*member{}
	founding := ring.Founding{Quorum: base.Quorum, Partitions: 16}
	table, err := placement.New(founding, consecutive(size, 16), func(ring.Partition, ring.Configuration) {})
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range base.Nodes {
		m := &member{fleet: f}
		f.nodes, members[nodeID(i)] = append(f.nodes, m), m
		f.view.Nodes = append(f.view.Nodes, ring.NodeInfo{
			Node: ring.Node{ID: nodeID(i)}, PeerAddr: n.PeerAddr, Alive: true, Process: 1, Boot: 1,
		})
	}
	for i, m := range f.nodes {
		self := nodeID(i)
		links := func() (all []console.Link) {
			for j, other := range f.nodes {
				if j != i {
					all = append(all, console.Link{Node: base.Nodes[j].ID, Up: other.Healthy()})
				}
			}
			return all
		}
		m.service = query.New(query.Options{
			Self: self, View: f.View, Peers: func(id ring.NodeID) quorum.Replica { return members[id] },
		})
		m.Monitor = New(Options{
			Self: self, Started: time.Now(), Policy: base.Policy, Queries: m.service, View: f.View, Links: links,
			Clients:   m,
			Lifecycle: ailing{m: m},
			Report:    func() Report { return *goodReport() },
			Status: func() console.Status {
				st := base.Status
				st.NodeID, st.Links = string(self), links()
				for j, info := range f.View().Nodes {
					st.Nodes = append(st.Nodes, base.Nodes[j].Node)
					st.Nodes[j].Alive, st.Nodes[j].Slow = info.Alive, info.Slow
				}
				return st
			},
			ProbeBucket: func(ctx context.Context) error {
				m.probes.Add(1)
				if probe := m.bucket.Load(); probe != nil {
					return (*probe)(ctx)
				}
				return nil
			},
		})
		m.Attach(Cluster{Quorum: base.Quorum, Table: table, NewestSnapshot: func() (none time.Time) { return }})
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for _, m := range f.nodes {
		var ctx context.Context
		ctx, m.stop = context.WithCancel(t.Context())
		if run {
			running.Go(func() { _ = m.Run(ctx) })
		} else {
			running.Go(func() { m.prober.run(ctx) })
		}
	}
	return f
}

func encodedSize(v any) int {
	text, _ := json.Marshal(v)
	return len(text)
}

func TestConsolesShareOneSurveyAndAHungNodeCostsOneTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 5, false)
		f.nodes[2].hung.Store(true)
		f.nodes[4].down.Store(true)
		start := time.Now()
		var silent []string
		for _, n := range f.nodes[0].Nodes().Nodes {
			silent = append(silent, n.Silent)
		}
		if want := []string{"", "", "timeout", "", "unreachable"}; !slices.Equal(silent, want) {
			t.Errorf("got %q, want %q", silent, want)
		}
		for range 20 {
			f.nodes[0].Health()
			f.nodes[0].Ownership()
		}
		if f.queries.Load() != 3 || time.Since(start) != queryTimeout {
			t.Errorf("%d queries in %s", f.queries.Load(), time.Since(start))
		}
	})
}

func TestSkewIsMeasuredAndASlowAnswerIsNoSkew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 4, false)
		f.nodes[1].tamper = func(*message.Call) { time.Sleep(1400 * time.Millisecond) }
		f.nodes[2].tamper = func(answer *message.Call) {
			var r Report
			_ = json.Unmarshal(answer.Reply.Items, &r)
			r.Now = r.Now.Add(4 * time.Second)
			answer.Reply.Items, _ = json.Marshal(r)
		}
		h := f.nodes[0].Health()
		if summarize(h) != "clock_skew:warning" || fmt.Sprint(h.Findings[0].Details) != "[n2: 4s ahead (±0s)]" {
			t.Errorf("got %+v", h.Findings)
		}
	})
}

func TestConcurrentCallersShareOneFetch(t *testing.T) {
	var c cached[int64]
	var fetches atomic.Int64
	var callers sync.WaitGroup
	for range 20 {
		callers.Go(func() { c.get(time.Hour, func() int64 { return fetches.Add(1) }) })
	}
	if callers.Wait(); fetches.Load() != 1 {
		t.Errorf("%d fetches", fetches.Load())
	}
}

func TestHistoryMergesHistogramsAndShowsGaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, true)
		f.nodes[0].fast.Add(9800)
		f.nodes[1].slow.Add(200)
		f.nodes[2].refused.Add(30)
		time.Sleep(step + 2*settle)
		show := func(node string, since int64) string {
			h, err := f.nodes[0].History(node, since)
			if err != nil {
				t.Fatal(err)
			}
			text, _ := json.Marshal([]any{h.Reads, h.Writes, h.Errors, h.Refusals, h.P50, h.P99, h.Reporting, h.Silent})
			return string(text)
		}
		since := time.Now().Add(-2 * step).Unix()
		// The mean of the nodes' medians would be 50 ms.
		want := `[[null,980],[null,20],[null,20],[null,3],[null,0.0399],[null,107.2381],[0,3],null]`
		if got := show("", since); got != want {
			t.Errorf("the cluster: got %s, want %s", got, want)
		}
		if got, want := show("n1", since+stepSeconds), `[[0],[20],[20],[0],[107.2381],[107.2381],[1],null]`; got != want {
			t.Errorf("one node: got %s, want %s", got, want)
		}

		f.nodes[1].down.Store(true)
		time.Sleep(step)
		want = `[[980,0],[20,0],[20,0],[3,0],[0.0399,null],[107.2381,null],[3,2],["n1"]]`
		if got := show("", since+stepSeconds); got != want {
			t.Errorf("with a silent node: got %s, want %s", got, want)
		}
		f.nodes[1].down.Store(false)
		time.Sleep(step)
		if got := show("", since+stepSeconds); !strings.HasSuffix(got, `[3,3,3],null]`) ||
			!strings.HasPrefix(got, "[[980,0,0],[20,0,0]") {
			t.Errorf("after it is back: got %s", got)
		}
		if _, err := f.nodes[0].History("other", 0); err == nil {
			t.Error("an unknown node has a history")
		}
	})
}

func TestObserversKeepTheTrafficOfAFailedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 5, true)
		f.nodes[4].fast.Add(100)
		time.Sleep(2 * step)
		f.nodes[4].down.Store(true)
		h, _ := f.nodes[0].History("", f.nodes[0].o.Started.Unix())
		if len(h.Reads) != 1 || *h.Reads[0] != 10 {
			t.Errorf("got %+v", h)
		}
	})
}

func TestRefusalsExpireAndSamplesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newFleet(t, 3, false).nodes[0]
		go m.sampler.run(t.Context())
		m.refused.Add(1)
		for _, want := range []string{"refusals:warning", "refusals:warning", ""} {
			if got := summarize(m.Health()); got != want {
				t.Errorf("at %s: got %q, want %q", time.Since(m.o.Started), got, want)
			}
			time.Sleep(recentWindow/2 + step)
		}
		time.Sleep(2 * time.Hour)
		if n := len(m.sampler.after(historyQuestion{})); n != historySteps {
			t.Errorf("%d samples", n)
		}
	})
}

func TestAnswerSizesWith256Nodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 256, false)
		sample := func() {
			for _, m := range f.nodes {
				m.fast.Add(1234567)
				m.slow.Add(1234)
				m.sampler.take(time.Now().Truncate(step).Unix())
			}
		}
		for range historySteps {
			time.Sleep(step)
			sample()
		}
		time.Sleep(2 * settle)
		m := f.nodes[0]
		history := func() any { h, _ := m.History("", 0); return h }
		for _, c := range []struct {
			name              string
			get               func() any
			response, onLinks int
		}{
			{"health", func() any { return m.Health() }, 4 << 10, 256 << 10},
			{"nodes", func() any { return m.Nodes() }, 128 << 10, 0},
			{"first history", history, 24 << 10, 10 << 20},
			{"cached history", history, 24 << 10, 0},
			{"next history", func() any { time.Sleep(step); sample(); return history() }, 24 << 10, 32 << 10},
			{"events", func() any { return m.Events(maxEvents) }, 1 << 10, 1 << 10},
		} {
			f.answer.Store(0)
			response, onLinks := encodedSize(c.get()), int(f.answer.Load())
			t.Logf("%s: %d bytes, and %d on the links", c.name, response, onLinks)
			if response > c.response || onLinks > c.onLinks {
				t.Errorf("%s exceeds %d bytes, or %d on the links", c.name, c.response, c.onLinks)
			}
		}
		if h, _ := m.History("", 0); len(h.Times) != historySteps || slices.Min(h.Reporting) != 256 {
			t.Errorf("%d steps, of at least %d nodes", len(h.Times), slices.Min(h.Reporting))
		}
	})
}

func TestBucketIsProbedOnDemandOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, true)
		other := f.nodes[1]
		bucket := func(after time.Duration) string {
			time.Sleep(after)
			h := f.nodes[0].Health()
			return h.Checks[slices.IndexFunc(h.Checks, func(c console.Check) bool { return c.Name == "bucket" })].Result
		}
		if time.Sleep(time.Minute); other.probes.Load() != 0 {
			t.Errorf("%d probes that nobody asked for", other.probes.Load())
		}
		if got := bucket(0) + bucket(10*time.Second); got != "passedpassed" || other.probes.Load() != 1 {
			t.Errorf("%s after %d probes", got, other.probes.Load())
		}
		other.bucket.Store(new(func(ctx context.Context) error { <-ctx.Done(); return errors.New("timeout") }))
		if got := bucket(passValid) + " " + bucket(probeTimeout); got != "pending failed" {
			t.Errorf("a bucket that hangs: %s", got)
		}
		other.bucket.Store(nil)
		if time.Sleep(time.Minute); f.nodes[0].Events(1).Events[0].Severity != console.SeverityInfo {
			t.Errorf("the repair went unnoticed: %+v", f.nodes[0].Events(1))
		}
	})
}

func kinds(events []console.Event) string {
	var all []string
	for _, e := range slices.Backward(events) {
		all = append(all, e.Kind+":"+e.Node+":"+e.Severity)
	}
	return strings.Join(all, " ")
}

func TestEventsAppearOnceOnEveryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 5, true)
		time.Sleep(time.Minute + 1700*time.Millisecond) // between ticks, and just after the observers'
		f.nodes[0].stop()
		f.nodes[0].down.Store(true)
		f.gossip(0, func(n *ring.NodeInfo) { n.Alive = false })
		time.Sleep(time.Minute)
		f.nodes[0].down.Store(false)
		f.gossip(0, func(n *ring.NodeInfo) { n.Alive, n.Process = true, 2 })
		time.Sleep(time.Minute)
		const want = "verdict::info node_failed:n0:error verdict::error node_started:n0:info verdict::info"
		for _, m := range f.nodes[1:] {
			events := slices.DeleteFunc(m.Events(100).Events,
				func(e console.Event) bool { return e.Kind == console.EventNodeJoined })
			if got := kinds(events); got != want {
				t.Errorf("%s has %s", m.o.Self, got)
			}
		}
	})
}

func TestWatcherNamesEachChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got []console.Event
		w := watcher{record: func(e event) { got = append(got, e.Event) }, snapshot: time.Now()}
		o := observation{seal: "open", generation: 1, nodes: []ring.NodeInfo{{Node: ring.Node{ID: "a"}, Alive: true}}}
		for _, c := range []struct {
			change func()
			want   string
		}{
			{func() {}, ""},
			{func() { o.nodes = append(o.nodes, ring.NodeInfo{Node: ring.Node{ID: "b"}, Alive: true}) },
				"node_joined:b:info"},
			{func() { o.nodes[1].Draining, o.moving = true, true }, "drain_started:b:info rebalance_started::info"},
			{func() { o.moving = false }, ""},
			{func() { o.moving = true }, ""},
			{func() { o.moving = false; time.Sleep(movesEnded) }, "rebalance_finished::info"},
			{func() { o.nodes[1].Draining = false }, "drain_cancelled:b:info"},
			{func() { o.nodes[1].Alive, o.nodes[1].Left = false, true }, "node_left:b:info"},
			{func() { o.nodes[0].Alive = false }, "node_failed:a:error"},
			{func() { o.nodes[0].Alive = true }, "node_returned:a:info"},
			{func() { o.snapshot = time.Now().Add(-time.Hour) }, ""},
			{func() { o.snapshot = time.Now() }, "snapshot::info"},
			{func() { o.generation++ }, "recovery::warning"},
			{func() { o.seal = "quiet" }, "seal::warning"},
		} {
			got = nil
			c.change()
			w.observe(o)
			if slices.Reverse(got); kinds(got) != c.want {
				t.Errorf("got %q, want %q", kinds(got), c.want)
			}
		}
	})
}

func TestEventLogKeepsFlapsAndFitsOneAnswer(t *testing.T) {
	var log eventLog
	report := func(witness, state string, second int) event {
		return event{Event: console.Event{At: now.Add(time.Duration(second) * time.Second)}, Subject: "s", State: state,
			Witness: witness}
	}
	log.merge(report("a", "down", 0), report("a", "up", 1), report("a", "down", 4))
	log.merge(report("b", "down", 2), report("b", "up", 3), report("b", "down", 40))
	log.merge(log.all()...)
	if got := log.all(); len(got) != 3 || got[2].Witness != "a" {
		t.Errorf("got %+v", got)
	}

	id := strings.Repeat("n", 32)
	var many []event
	for i := range 2 * maxEvents {
		e := nodeEvent(ring.NodeInfo{Node: ring.Node{ID: ring.NodeID(id)}}, console.EventDrainCancelled, "warning",
			"life", fmt.Sprint(i), "")
		e.Witness, e.Text, e.At = id, strings.Repeat("x", maxEventText), time.Now()
		many = append(many, e)
	}
	if log.merge(many...); len(log.all()) != maxEvents || encodedSize(log.all()) > query.MaxAnswer {
		t.Errorf("%d events in %d bytes", len(log.all()), encodedSize(log.all()))
	}
}

// serving is the lifecycle of a node without a problem.
type serving struct{}

func (serving) WasReady() bool { return true }

func (serving) Facts() lifecycle.Facts {
	return lifecycle.Facts{Open: true, Joined: true, Seal: console.SealOpen}
}

func (s serving) Status() lifecycle.Status {
	return lifecycle.Status{Facts: s.Facts(), Lifecycle: s.Facts().Describe(), Ready: true, Voting: true}
}

func TestSheddingIsReportedWhileItIsRecent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newFleet(t, 3, false).nodes[0]
		go m.sampler.run(t.Context())
		m.shedding.Add(3)
		for _, want := range []string{"overloaded:warning", ""} {
			if got := summarize(m.Health()); got != want {
				t.Errorf("at %s: got %q, want %q", time.Since(m.o.Started), got, want)
			}
			time.Sleep(recentWindow + 2*step)
		}
	})
}
