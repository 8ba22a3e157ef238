package topology

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/message"
)

const (
	partitions   = 16
	replaceAfter = 2 * time.Minute
)

// fakeNode stands in for every dependency. Package sim runs a Topology with the real ones.
type fakeNode struct {
	Replica
	Coordinator
	view      ring.View
	table     *placement.Table
	meta      map[string][]byte
	registers map[string][]byte // a nil value has lost its quorum
}

func (n *fakeNode) View() *ring.View                 { return &n.view }
func (*fakeNode) SetSlot(uint16)                     {}
func (*fakeNode) SetDraining(bool)                   {}
func (*fakeNode) Departed(ring.NodeID) bool          { return false }
func (*fakeNode) Renew([]byte) bool                  { return true }
func (*fakeNode) Amnesia() bool                      { return false }
func (*fakeNode) Forgive() error                     { return nil }
func (*fakeNode) Flush()                             {}
func (*fakeNode) Healthy() bool                      { return true }
func (*fakeNode) Held() (uint64, uint64)             { return 0, 0 }
func (n *fakeNode) Meta(name string) ([]byte, error) { return n.meta[name], nil }

func (n *fakeNode) PutMeta(name string, value []byte, done interface{ Committed(error) }) {
	n.meta[name] = value
	done.Committed(nil)
}

func (*fakeNode) Send(call *message.Call) {
	call.Reply.Status = message.Unreachable
	call.Completion.Done(call)
}

func (n *fakeNode) Decide(_ context.Context, key, value []byte) ([]byte, error) {
	chosen, decided := n.registers[string(key)]
	switch {
	case !decided:
		n.registers[string(key)] = value
		return value, nil
	case chosen == nil:
		return nil, errors.New("no quorum")
	}
	return chosen, nil
}

// build returns the Topology of node "a" in a cluster with the given initial members, all alive.
func build(t *testing.T, members ...ring.NodeID) (*Topology, *fakeNode) {
	t.Helper()
	n := &fakeNode{meta: map[string][]byte{}, registers: map[string][]byte{}}
	f := ring.Founding{ClusterID: "id", Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: partitions, VNodes: 16}
	for i, id := range members {
		f.Nodes = append(f.Nodes, ring.Node{ID: id})
		info := ring.NodeInfo{Node: f.Nodes[i], Alive: true, Slot: i, ClusterID: "id", PeerAddr: string(id) + ":1"}
		n.view.Nodes = append(n.view.Nodes, info)
	}
	var err error
	if n.table, err = placement.New(f, placement.Configurations(f), nil); err != nil {
		t.Fatal(err)
	}
	always, never := func() bool { return true }, func() bool { return false }
	none := func(ring.Partition) bool { return false }
	return New(Options{
		Self: "a", Founding: f, Table: n.table, Replica: n, Coordinator: n, Store: n, Membership: n,
		Peers:        func(ring.NodeID) quorum.Replica { return n },
		ReplaceAfter: replaceAfter, Logger: slog.New(slog.DiscardHandler),

		Connected: always, ClockChecked: always, Leaves: never, Backlogged: never,
		Unavailable: none, Unthrottled: none, HasDeadline: func(ring.NodeID) bool { return false },
		JoinUnloaded:   func(context.Context, ring.Partition, ring.Configuration) (bool, error) { return false, nil },
		BeforeRecovery: func(context.Context) error { return nil }, Route: func(ring.Partition, ring.Configuration) {},
		ViewChanged: func() <-chan struct{} { return nil }, DataBytes: func() int64 { return math.MaxInt64 },
	}), n
}

// started is build for a node that has its slot and has seen the others.
func started(t *testing.T, members ...ring.NodeID) (*Topology, *fakeNode) {
	t.Helper()
	top, n := build(t, members...)
	if err := top.acquireSlot(t.Context()); err != nil {
		t.Fatal(err)
	}
	top.seen().Look(time.Now())
	return top, n
}

// Replacement nodes must be able to join even if the next slot's register is in a lost partition.
func TestSlotWhoseRegisterIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top, n := build(t, "founder")
		n.registers[string(placement.SlotKey(1))] = nil
		n.registers[string(placement.SlotKey(2))] = []byte("other")
		if err := top.acquireSlot(t.Context()); err != nil {
			t.Fatal(err)
		}
		if slot, err := StoredSlot(n, top.o.Founding, "a"); slot != 3 || err != nil {
			t.Errorf("slot %d, %v", slot, err)
		}
	})
}

func TestUnreachableNodeClaimsNoSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top, n := build(t, "founder")
		top.o.Connected = func() bool { return false }
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := top.Run(ctx); err != nil || top.HasSlot() || len(n.registers) > 0 {
			t.Errorf("error %v, registers %q", err, n.registers)
		}
	})
}

func TestInitialLoadDoesNotCountAsPeerDowntime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top, n := build(t, "a", "b", "c")
		time.Sleep(time.Hour)
		n.view.Nodes = n.view.Nodes[:1]
		if err := top.acquireSlot(t.Context()); err != nil || len(top.Lost().Partitions) > 0 {
			t.Errorf("%v %+v", err, top.Lost())
		}
	})
}

func TestRecoveryReportsAwaitedNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top, n := started(t, "a", "b", "c")
		after := func(d time.Duration, lost, pending int, awaited string) {
			t.Helper()
			time.Sleep(d)
			if r := top.Lost(); len(r.Partitions) != lost || r.Pending != pending || fmt.Sprint(r.Awaited) != awaited {
				t.Errorf("%d lost, %d pending, awaited %v", len(r.Partitions), r.Pending, r.Awaited)
			}
		}
		n.view.Nodes[1].Alive = false
		after(30*time.Second, 0, 0, "[]")
		n.view.Nodes = n.view.Nodes[:2] // gossip also forgets c
		after(10*time.Second, 0, partitions, "[{b b:1 80} {c c:1 110}]")
		after(80*time.Second, 0, partitions, "[{c c:1 30}]")
		after(30*time.Second, partitions, 0, "[]")
	})
}

func TestRepeatedRecoveryRestoresSlotRegisters(t *testing.T) {
	top, n := started(t, "a")
	n.view.Nodes = append(n.view.Nodes, ring.NodeInfo{Node: ring.Node{ID: "b"}, Slot: 4})
	epoch, _ := placement.RecoveredEpoch(1, 0)
	n.table.Adopt(0, ring.Configuration{Epoch: epoch, Members: []ring.NodeID{"a"}})
	if _, err := top.Recover(t.Context()); err != nil || string(n.registers[string(placement.SlotKey(4))]) != "b" {
		t.Errorf("error %v, registers %q", err, n.registers)
	}
}

func TestLossDescriptions(t *testing.T) {
	l := lostPartition{loss: placement.Loss{Awaited: []ring.NodeID{"a"}}}
	if !strings.Contains(l.refusal(), "may come back") || l.atRisk() != "all records" {
		t.Error(l.refusal(), l.atRisk())
	}
	l = lostPartition{next: []ring.NodeID{"a"}, loss: placement.Loss{Survivors: []ring.NodeID{"a"}, Acknowledged: true}}
	if l.refusal() != "" || !strings.Contains(l.atRisk(), "deletions") {
		t.Error(l.refusal(), l.atRisk())
	}
	if l.loss.Acknowledged = false; l.atRisk() != "no acknowledged writes" {
		t.Error(l.atRisk())
	}
	r := recoveries([]ring.Configuration{{Epoch: 9}, {Epoch: 1<<24 | 5}, {Epoch: 3 << 24}})
	if r.Generation != 3 || r.Partitions != 2 {
		t.Errorf("%+v", r)
	}
}

func TestStates(t *testing.T) {
	for want, info := range map[string]ring.NodeInfo{
		"alive": {Alive: true}, "full": {Alive: true, Full: true}, "left": {Left: true},
		"draining": {Alive: true, Full: true, Draining: true}, "joining": {Alive: true, Slot: -1}, "dead": {Full: true},
	} {
		if got := NodeState(info); got != want {
			t.Errorf("%+v is %s, not %s", info, got, want)
		}
	}
}

// A replica stays listed, with its address and state, after gossip forgets it. A replaced initial member does not.
func TestStatusListsWhoMatters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top, n := started(t, "a", "b", "c", "d")
		for p := range ring.Partition(partitions) {
			n.table.Adopt(p, ring.Configuration{Epoch: 9, Members: []ring.NodeID{"a", "c", "d"}})
		}
		check := func(want ...string) {
			t.Helper()
			var st console.Status
			var got []string
			top.FillStatus(&st)
			for _, row := range st.Nodes {
				got = append(got, fmt.Sprintf("%s %s %d", row.PeerAddr, row.State, row.Partitions))
			}
			if !slices.Equal(got, want) || st.UnderReplicated.Partitions != partitions {
				t.Errorf("nodes %q, want %q; %+v", got, want, st.UnderReplicated)
			}
		}
		for i := 1; i < 4; i++ {
			n.view.Nodes[i].Alive, n.view.Nodes[i].Left = false, i == 3
		}
		check("a:1 alive 16", "b:1 dead 0", "c:1 dead 16", "d:1 left 16")
		time.Sleep(replaceAfter)
		n.view.Nodes = n.view.Nodes[:2]
		check("a:1 alive 16", "c:1 dead 16", "d:1 left 16")
	})
}
