package lifecycle

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/storage/store"
)

// fake is a node's surroundings. Its stored values survive a restart.
type fake struct {
	view    ring.View
	links   []console.Link
	meta    map[string][]byte
	missing func() int // partitions without a quorum, of 64
	lacking string
	waiting time.Duration
	asleep  int // partitions whose replicas are in reach, but do not serve
	log     strings.Builder
}

func (f *fake) View() *ring.View                 { return &f.view }
func (f *fake) Founded() (ring.Founding, bool)   { return ring.Founding{}, true }
func (f *fake) Trouble() string                  { return "" }
func (f *fake) Stats() store.Stats               { return store.Stats{Waiting: f.waiting} }
func (f *fake) Failure() error                   { return nil }
func (f *fake) Amnesia() bool                    { return false }
func (f *fake) Reachable() bool                  { return true }
func (f *fake) HasSlot() bool                    { return true }
func (f *fake) Meta(name string) ([]byte, error) { return f.meta[name], nil }

func (f *fake) Lacking() string { return f.lacking }
func (f *fake) Receiving() bool { return f.lacking != "" }

func (f *fake) PutMeta(name string, value []byte, done interface{ Committed(error) }) {
	f.meta = map[string][]byte{name: value}
	done.Committed(nil)
}

func (f *fake) machine(observe func(Transition)) *Machine {
	return New(Options{
		Membership: f, Store: f, Links: func() []console.Link { return f.links }, OnTransition: observe,
		Logger: slog.New(slog.NewTextHandler(&f.log, nil)),
	})
}

func (f *fake) open(m *Machine) {
	m.Attach(Cluster{
		Partitions: 64, Topology: f, Voting: func() bool { return true }, Unreachable: f.missing,
		Unloaded: func() string { return "" },
	})
}

// run starts a node and lets it run for d of virtual time.
func (f *fake) run(t *testing.T, d time.Duration) (ready bool) {
	synctest.Test(t, func(t *testing.T) {
		m := f.machine(nil)
		f.open(m)
		m.connected.Store(true) // or Run would poll faster, and the tests count polls as seconds
		ctx, cancel := context.WithTimeout(t.Context(), d)
		defer cancel()
		go m.AwaitQuorums(ctx, func() bool { return true }, func(context.Context) int { return 64 - f.asleep })
		if err := m.Run(ctx); err != nil {
			t.Fatal(err)
		}
		ready, _ = m.Ready()
	})
	return ready
}

func (f *fake) wantLogged(t *testing.T, counts map[string]int) {
	t.Helper()
	for text, want := range counts {
		if got := strings.Count(f.log.String(), text); got != want {
			t.Errorf("%q logged %d times, want %d:\n%s", text, got, want, &f.log)
		}
	}
}

func TestReadinessAcrossRestarts(t *testing.T) {
	f := &fake{links: []console.Link{{Node: "2", Up: false}}}
	for _, start := range []struct {
		name      string
		missing   int
		peerAlive bool
		uptime    time.Duration
		ready     bool
	}{
		{"a new node needs every partition", 16, false, time.Minute, false},
		{"it stays new after a restart", 16, false, time.Minute, false},
		{"it reaches every partition", 0, false, time.Second, true},
		{"restarted, links still coming up", 16, false, time.Second, false},
		{"restarted, the other replicas are dead", 16, false, time.Minute, true},
		{"restarted, a live peer is unreachable", 16, true, time.Minute, false},
		{"restarted, most partitions are missing", 33, false, time.Minute, false},
	} {
		f.missing = func() int { return start.missing }
		f.view.Nodes = []ring.NodeInfo{{Node: ring.Node{ID: "2"}, PeerAddr: "peer:1", Alive: start.peerAlive}}
		if got := f.run(t, start.uptime); got != start.ready {
			t.Errorf("%s: ready is %t", start.name, got)
		}
	}
}

func TestRestartedNodeIsReadyOnceHalfOfThePartitionsServe(t *testing.T) {
	for asleep, want := range map[int]bool{0: true, 32: true, 33: false, 64: false} {
		f := &fake{missing: func() int { return 0 }, meta: map[string][]byte{readyMark: {1}}, asleep: asleep}
		ready := f.run(t, 90*time.Second)
		if ready != want || !ready && !strings.Contains(f.log.String(), peersAwaited) {
			t.Errorf("%d partitions do not serve: ready is %t\n%s", asleep, ready, &f.log)
		}
	}
}

func TestMissingReplicasAndAHungDiskAreNotReady(t *testing.T) {
	for reason, f := range map[string]*fake{
		"partitions lack replicas": {lacking: "partitions lack replicas"},
		"has not responded for 5s": {waiting: store.DiskHangs},
	} {
		f.missing = func() int { return 0 }
		if f.run(t, 90*time.Second) || len(f.meta) > 0 {
			t.Errorf("%s: the node is ready, or is marked as having been ready", reason)
		}
		f.wantLogged(t, map[string]int{reason: 1})
	}
}

func TestLostReadinessIsLoggedAtOnceAndEachMinute(t *testing.T) {
	seconds := 0
	f := &fake{missing: func() int {
		if seconds++; seconds > 5 && seconds < 155 {
			return 64
		}
		return 0
	}}
	f.run(t, 10*time.Minute)
	f.wantLogged(t, map[string]int{
		"node is ready": 2, "no longer ready": 1, "still not ready": 2, "no quorum in reach for 64 of 64": 3,
	})

	f = &fake{missing: func() int { return 64 }}
	f.run(t, 150*time.Second)
	f.wantLogged(t, map[string]int{"node is ready": 0, "still not ready": 2})
}
