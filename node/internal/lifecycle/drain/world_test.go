package drain

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
)

const drainTimeout = 30 * time.Second

// world is a cluster of Drainers with one partition and no data. Nodes are named by a letter, and a, b and c are the
// members until a test moves the partition. The simulator covers real moves and records.
type world struct {
	t          *testing.T
	table      *placement.Table
	nodes      []*fakeNode
	bucketDown atomic.Bool
}

type fakeNode struct {
	*Drainer
	w           *world
	inputUntil  time.Time                 // when its clients' input is carried out
	onlyNoreply atomic.Pointer[time.Time] // since when
	// noreply is set if its clients use noreply. portEnds is then when the last of their connections ends.
	noreply  atomic.Bool
	portEnds atomic.Pointer[time.Time]

	down, failed, frozen atomic.Bool
	signal               chan struct{}
	log                  bytes.Buffer
	result               Result
	took                 time.Duration
}

// portTakes is how long a client port takes to end.
const portTakes = 1500 * time.Millisecond

func (n *fakeNode) EndNoreply() {
	if n.noreply.Load() {
		n.portEnds.CompareAndSwap(nil, new(time.Now().Add(portTakes)))
	}
}

func (n *fakeNode) NoreplyOpen() bool {
	end := n.portEnds.Load()
	return n.noreply.Load() && (end == nil || !passed(*end))
}

func (n *fakeNode) MarkInput() func() bool {
	return func() bool { return time.Now().Before(n.inputUntil) }
}

func (n *fakeNode) OnlyNoreply()      { n.onlyNoreply.CompareAndSwap(nil, new(time.Now())) }
func (n *fakeNode) View() *ring.View  { return n.w.view() }
func (*fakeNode) SetDraining(bool)    {}
func (*fakeNode) SetStopping(string)  {}
func (*fakeNode) WasReady() bool      { return true }
func (*fakeNode) Loading() bool       { return false }
func (*fakeNode) MayHoldWrites() bool { return false }

type fakeReplica struct{ failed *atomic.Bool }

func (r fakeReplica) Voting() bool { return !r.failed.Load() }
func (fakeReplica) Damaged() bool  { return false }

// editedGossip changes each view.
type editedGossip struct {
	Gossip
	edit func(*ring.View)
}

func (g editedGossip) View() *ring.View {
	v := g.Gossip.View()
	g.edit(v)
	return v
}

type fakeCloud struct {
	by, heldUntil time.Time
	noticed       bool
}

func (c fakeCloud) Notice() (time.Time, time.Time, bool) { return c.by, c.heldUntil, c.noticed }

// fakeSnapshots is the bucket of a world. The methods that it lacks must not be called.
type fakeSnapshots struct {
	Snapshots
	w *world
}

func (fakeSnapshots) Probe(context.Context) error { return nil }
func (fakeSnapshots) Leave(context.Context)       {}
func (fakeSnapshots) Newest() time.Time           { return time.Date(1999, 1, 2, 3, 4, 5, 0, time.UTC) }

func (fakeSnapshots) ReadBack(context.Context, string, func(int) time.Duration) (damaged bool) {
	return false
}

// openGate is the Gate and the Meta of a node that never hibernates.
type openGate struct {
	Gate
	frozen *atomic.Bool
}

func (g openGate) Freeze(context.Context, time.Duration) error {
	g.frozen.Store(true)
	return nil
}

func (openGate) Suspended() (number uint32, durable bool) { return 0, false }
func (openGate) Meta(string) ([]byte, error)              { return nil, nil }

func (openGate) PutMeta(_ string, _ []byte, done interface{ Committed(error) }) {
	done.Committed(errors.ErrUnsupported)
}

func newWorld(t *testing.T, size int, tune func(*Options, *Cluster)) *world {
	w, q := &world{t: t}, ring.Quorum{N: 3, R: 2, W: 2}
	first := []ring.Configuration{{Epoch: 1, Members: nodeIDs("abc")[:min(size, 3)]}}
	var err error
	w.table, err = placement.New(ring.Founding{Partitions: 1, Quorum: q}, first, func(ring.Partition, ring.Configuration) {})
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range nodeIDs("abcdef")[:size] {
		n := &fakeNode{w: w, signal: make(chan struct{})}
		o := Options{
			Self: id, Timeout: drainTimeout, RequestTimeout: time.Second,
			Node: n, Gossip: n, Clients: n, Cloud: fakeCloud{},
			Wall: time.Now, Logger: slog.New(slog.NewTextHandler(&n.log, nil)),
		}
		c := Cluster{
			Quorum: q, Table: w.table, Peers: func(id ring.NodeID) quorum.Replica { return w.node(id) }, Topology: n,
			Replica: fakeReplica{&n.failed}, Gate: openGate{frozen: &n.frozen}, Meta: openGate{},
			Snapshots: fakeSnapshots{w: w},
		}
		if tune != nil {
			tune(&o, &c)
		}
		n.Drainer = New(o)
		n.Attach(c)
		w.nodes = append(w.nodes, n)
	}
	return w
}

func nodeIDs(names string) (ids []ring.NodeID) {
	for _, name := range names {
		ids = append(ids, ring.NodeID(name))
	}
	return ids
}

func (w *world) node(id ring.NodeID) *fakeNode { return w.nodes[id[0]-'a'] }

func (w *world) view() *ring.View {
	v := &ring.View{}
	for _, n := range w.nodes {
		v.Nodes = append(v.Nodes, ring.NodeInfo{Node: ring.Node{ID: n.o.Self}, Alive: n.Healthy(), Draining: n.Draining()})
	}
	return v
}

func (s fakeSnapshots) Final(context.Context, string, func(int) time.Duration) error {
	if s.w.bucketDown.Load() {
		return errors.New("connection refused")
	}
	return nil
}

func (w *world) move(members string) {
	w.table.Adopt(0, ring.Configuration{Epoch: w.table.Configuration(0).Epoch + 2, Members: nodeIDs(members)})
}

// stop stops the named nodes together and waits until all have exited.
func (w *world) stop(names string) {
	var all sync.WaitGroup
	for _, id := range nodeIDs(names) {
		all.Go(func() {
			n, began := w.node(id), time.Now()
			n.result = n.Stop(w.t.Context(), n.signal)
			n.took = time.Since(began)
			n.down.Store(true)
		})
	}
	all.Wait()
}

func (n *fakeNode) HasSlot() bool  { return true }
func (n *fakeNode) Doubt()         {}
func (n *fakeNode) Informed() bool { return true }
func (n *fakeNode) Flush()         {}
func (n *fakeNode) Healthy() bool  { return !n.down.Load() }

func (n *fakeNode) Send(call *message.Call) {
	go func() {
		time.Sleep(time.Millisecond)
		switch {
		case call.Check() != nil || !field.IsSurvey(&call.Request):
			panic("invalid survey")
		case n.down.Load():
			call.Reply.Status = message.Unreachable
		default:
			n.Answer(call)
			return
		}
		call.Completion.Done(call)
	}()
}
