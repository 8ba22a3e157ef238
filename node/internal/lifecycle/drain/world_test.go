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

func (n *fakeNode) endNoreply() {
	if n.noreply.Load() {
		n.portEnds.CompareAndSwap(nil, new(time.Now().Add(portTakes)))
	}
}

func (n *fakeNode) noreplyOpen() bool {
	end := n.portEnds.Load()
	return n.noreply.Load() && (end == nil || !passed(*end))
}

func never() bool { return false }

func noNotice() (by, heldUntil time.Time, noticed bool) { return by, heldUntil, false }

// openGate is the Gate and the Meta of a node that never hibernates.
type openGate struct{ Gate }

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
		n := &fakeNode{signal: make(chan struct{})}
		o := Options{
			Self: id, View: w.view, SetDraining: func(bool) {}, Timeout: drainTimeout, RequestTimeout: time.Second,
			SetStopping: func(string) {}, Notice: noNotice, Loading: never, Wall: time.Now,
			MarkInput:   func() func() bool { return func() bool { return time.Now().Before(n.inputUntil) } },
			OnlyNoreply: func() { n.onlyNoreply.CompareAndSwap(nil, new(time.Now())) },
			NoreplyOpen: n.noreplyOpen, EndNoreply: n.endNoreply,
			WasReady: func() bool { return true }, Logger: slog.New(slog.NewTextHandler(&n.log, nil)),
		}
		c := Cluster{
			Damaged: never, Gate: openGate{}, Meta: openGate{},
			Quorum: q, Table: w.table, Peers: func(id ring.NodeID) quorum.Replica { return w.node(id) },
			Voting: func() bool { return !n.failed.Load() }, Topology: n,
			Backup: &Backup{
				Probe:  func(context.Context) error { return nil },
				Freeze: func(context.Context, time.Duration) error { n.frozen.Store(true); return nil },
				Final:  w.final, Leave: func(context.Context) {},
				Newest: func() time.Time { return time.Date(1999, 1, 2, 3, 4, 5, 0, time.UTC) },

				ReadBack: func(context.Context, string, func(int) time.Duration) (damaged bool) { return false },
			},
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

func (w *world) final(context.Context, string, func(int) time.Duration) error {
	if w.bucketDown.Load() {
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
