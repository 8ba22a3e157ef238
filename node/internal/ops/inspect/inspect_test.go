package inspect

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/frontend/hotkeys"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// fakeNode is a replica and the link to it. It panics at any message that could change a record.
type fakeNode struct {
	*Inspector
	records map[string]record.Record
	damaged string
	era     uint32
	down    bool
	hung    bool
}

func (n *fakeNode) Era() uint32   { return n.era }
func (n *fakeNode) Healthy() bool { return true }
func (n *fakeNode) Flush()        {}

func (n *fakeNode) Heads(_ ring.Partition, after []byte, visit func(key, head []byte, omitted int) error) error {
	for _, key := range slices.Sorted(maps.Keys(n.records)) {
		r := n.records[key]
		enc := record.Append(nil, []byte(key), &r)
		if key <= string(after) {
			continue
		}
		if key == n.damaged {
			return &record.Damaged{Key: []byte(key), Err: record.ErrCorrupt}
		}
		if err := visit([]byte(key), enc[:len(enc)-len(r.Value)], len(r.Value)); err != nil {
			return err
		}
	}
	return nil
}

func (n *fakeNode) Send(call *message.Call) {
	switch {
	case n.hung:
		return
	case n.down:
		call.Reply.Status = message.Unreachable
	case call.Kind == message.Query:
		n.o.Queries.Serve(call)
		return
	default:
		panic("unexpected " + call.Kind.String())
	}
	call.Completion.Done(call)
}

// fakeCluster has one partition on a, b and c. Node d holds nothing, and answers the operator.
type fakeCluster struct {
	a, b, c, d *fakeNode
	conf       ring.Configuration
}

func newFakeCluster() *fakeCluster {
	f := &fakeCluster{conf: ring.Configuration{Epoch: 1, Members: []ring.NodeID{"a", "b", "c"}}}
	nodes, view := map[ring.NodeID]*fakeNode{}, &ring.View{}
	peers := func(id ring.NodeID) quorum.Replica { return nodes[id] }
	for _, id := range []ring.NodeID{"a", "b", "c", "d"} {
		view.Nodes = append(view.Nodes, ring.NodeInfo{Node: ring.Node{ID: id, Zone: "zone-" + string(id)}, Alive: true})
		n := &fakeNode{records: map[string]record.Record{}}
		c := &Cluster{Partitions: 1, Replica: n}
		c.Configuration = func(ring.Partition) ring.Configuration { return f.conf }
		n.Inspector = New(Options{
			Self: id, View: func() *ring.View { return view }, Sampler: hotkeys.New(),
			Queries: query.New(query.Options{Self: id, View: func() *ring.View { return view }, Peers: peers}),
			Cluster: func() *Cluster { return c },
		})
		nodes[id] = n
	}
	f.a, f.b, f.c, f.d = nodes["a"], nodes["b"], nodes["c"], nodes["d"]
	return f
}

func (f *fakeCluster) put(key string, r record.Record) {
	f.a.records[key], f.b.records[key], f.c.records[key] = r, r, r
}

func value(version record.Version, size int) record.Record {
	return record.Record{
		Kind: record.Value, Ballot: record.Ballot{Epoch: 1, Stamp: version}, Version: version, CAS: version,
		Value: make([]byte, size),
	}
}

func tombstone(version record.Version) record.Record {
	r := value(version, 0)
	r.Kind = record.Tombstone
	return r
}

func TestInspectKey(t *testing.T) {
	changed := func(change func(*record.Record)) record.Record {
		r := value(5, 50)
		change(&r)
		return r
	}
	// A replica is shown as its state and size, with * if it is newest and ! if it is behind.
	for _, tc := range []struct {
		name    string
		prepare func(*fakeCluster)
		want    string
	}{
		{"agreed", func(*fakeCluster) {}, "agreed present50* present50* present50*"},
		{"missed write", func(f *fakeCluster) { f.a.records["k"] = value(4, 40) },
			"diverged present40! present50* present50*"},
		{"missed first write", func(f *fakeCluster) { delete(f.b.records, "k") },
			"diverged present50* absent! present50*"},
		{"missed deletion", func(f *fakeCluster) { f.a.records["k"], f.b.records["k"] = tombstone(6), tombstone(6) },
			"diverged deleted0* deleted0* present50!"},
		{"half purged", func(f *fakeCluster) { f.put("k", tombstone(6)); delete(f.a.records, "k") },
			"agreed absent deleted0* deleted0*"},
		{"never written", func(f *fakeCluster) { clear(f.a.records); clear(f.b.records); clear(f.c.records) },
			"agreed absent* absent* absent*"},
		{"written back",
			func(f *fakeCluster) { f.a.records["k"] = changed(func(r *record.Record) { r.Ballot.Stamp++ }) },
			"agreed present50* present50* present50*"},
		{"expired", func(f *fakeCluster) { f.put("k", changed(func(r *record.Record) { r.Expiry = 1 })) },
			"agreed expired50* expired50* expired50*"},
		{"stale", func(f *fakeCluster) { f.put("k", changed(func(r *record.Record) { r.Marks = record.Stale })) },
			"agreed stale50* stale50* stale50*"},
		{"flushed", func(f *fakeCluster) { f.b.era = 1 }, "agreed flushed50* flushed50* flushed50*"},
		{"corrupt", func(f *fakeCluster) { f.a.damaged = "k" }, "diverged corrupt present50* present50*"},
		{"corrupt neighbour", func(f *fakeCluster) { delete(f.a.records, "k"); f.a.damaged = "k\x00" },
			"diverged absent! present50* present50*"},
		{"down", func(f *fakeCluster) { f.c.down = true }, "incomplete present50* present50* unreachable"},
		{"all down", func(f *fakeCluster) { f.a.down, f.b.down, f.c.down = true, true, true },
			"incomplete unreachable unreachable unreachable"},
		{"moving", func(f *fakeCluster) { f.conf.Next = []ring.NodeID{"b", "d", "c"} },
			"diverged leaving:present50* present50* present50* joining:absent!"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := newFakeCluster()
			for _, neighbour := range []string{"j", "j" + strings.Repeat("\xff", record.MaxInternalKey-1), "k\x00"} {
				f.put(neighbour, value(9, 1))
			}
			f.put("k", value(5, 50))
			tc.prepare(f)
			result, err := f.d.InspectKey(t.Context(), []byte("k"))
			got := result.Agreement
			for _, r := range result.Replicas {
				got += " " + strings.TrimPrefix(r.Role+":", "member:") + r.State
				if r.Version != nil {
					got += fmt.Sprint(r.Version.Bytes)
				}
				got += map[bool]string{true: "*"}[r.Newest] + map[bool]string{true: "!"}[r.Behind]
			}
			if err != nil || got != tc.want || result.Coordinator != "a" || result.Replicas[1].Zone != "zone-b" {
				t.Errorf("got %q, want %q: %+v, %v", got, tc.want, result, err)
			}
		})
	}
}

func TestReadHeadFindsKeysAtTheEdgesOfTheOrder(t *testing.T) {
	keys := []string{"\x00", "\x00\x00", "\x01", "a", "a\x00", "a\x01", strings.Repeat("\xff", record.MaxKey)}
	n := &fakeNode{records: map[string]record.Record{}}
	for i, key := range keys {
		n.records[key] = value(1, i+1)
	}
	for i, key := range keys {
		if h, err := readHead(n, 0, []byte(key)); err != nil || h.Bytes != i+1 {
			t.Errorf("%q: %+v, %v", key, h, err)
		}
	}
}

func (n *fakeNode) clientReads(key string, size, count int) {
	var c hotkeys.Countdown
	ops, results := []record.Op{{Key: []byte(key)}}, []record.Result{{Status: record.Found, Value: make([]byte, size)}}
	for range count {
		n.o.Sampler.Observe(&c, ops, results)
	}
}

func TestTopKeysMergesNodesAndDropsWhatIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster()
		f.c.hung = true
		f.a.clientReads("spread", 0, 5000)
		f.b.clientReads("spread", 0, 5000)
		f.a.clientReads("local", 0, 5000)
		for i := range batchKeys + 2 {
			f.a.clientReads(fmt.Sprint("deleted", i), 90_000, 1)
			f.put(fmt.Sprint("deleted", i), tombstone(2))
		}
		for key, size := range map[string]int{"kept": 20_000, "shrunk": 7} {
			f.b.clientReads(key, 20_000, 1)
			f.put(key, value(2, size))
		}
		began := time.Now()
		top, err := f.d.TopKeys(t.Context(), 2)
		if took := time.Since(began); took != query.DefaultTimeout {
			t.Errorf("a hung node cost %s, want one timeout", took)
		}
		if err != nil || !top.Sampled || top.Nodes != 3 || len(top.Missing) != 1 || top.Missing[0].Node != "c" {
			t.Fatalf("%+v, %v", top, err)
		}
		if h := top.Hottest; len(h) != 2 || h[0].Key != "spread" || h[0].Share < 0.5 || h[1].Key != "local" {
			t.Errorf("the hottest keys are %+v", h)
		}
		if l := top.Largest; len(l) != 2 || l[0].Key != "kept" || l[1].Key != "shrunk" || l[1].Bytes != 7 {
			t.Errorf("the largest keys are %+v", l)
		}
		if left := f.a.o.Sampler.Report(100).Large; len(left) != 2 {
			t.Errorf("node a still has %d deleted keys, want only the 2 that it did not report", len(left))
		}
	})
}

func TestTheLongestKeysFitInQueries(t *testing.T) {
	key := bytes.Repeat([]byte{0xff}, record.MaxKey)
	large := hotkeys.Large{Key: key, Bytes: 1 << 30, Seen: time.Now()}
	hot := hotkeys.Hot{Key: key, Reads: 1.0 / 3e5, Writes: 1.0 / 3e5, Samples: 1.0 / 3}
	question, _ := json.Marshal(correction{slices.Repeat([]hotkeys.Large{large}, batchKeys)})
	answer, _ := json.Marshal(hotkeys.Report{
		Hot: slices.Repeat([]hotkeys.Hot{hot}, reportKeys), Large: slices.Repeat([]hotkeys.Large{large}, reportKeys),
	})
	if len(question) > query.MaxQuestion || len(answer) > query.MaxAnswer || reportKeys < console.MaxTopKeys {
		t.Errorf("a question has %d bytes and an answer %d", len(question), len(answer))
	}
}
