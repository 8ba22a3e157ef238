package quota

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/frontend/users"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	partitions, era, now = 4, 1, 1000
	// omitted is the part of each value that a scan does not read.
	omitted = 100
)

// world is two nodes that both hold all partitions. Each is the first member of half of them.
type world struct {
	view    ring.View
	records [partitions]map[string]record.Record
	meters  map[ring.NodeID]*Meter
	// unloaded partitions must not be scanned, and the scan of a failing one ends with an error.
	unloaded, failing map[ring.Partition]bool
	visited           int
	perRecord         time.Duration
}

type link struct{ to *query.Service }

func (l link) Send(call *message.Call) { l.to.Serve(call) }
func (link) Flush()                    {}
func (link) Healthy() bool             { return true }

func newWorld(t *testing.T, files ...string) *world {
	w := &world{meters: map[ring.NodeID]*Meter{}}
	for p := range w.records {
		w.records[p] = map[string]record.Record{}
	}
	ids, view := []ring.NodeID{"a", "b"}, func() *ring.View { return &w.view }
	for i, id := range ids {
		table, err := users.Parse([]byte("app:1\nfree:2\nlimit app storage 1MB\n" + files[i%len(files)]))
		if err != nil {
			t.Fatal(err)
		}
		w.view.Nodes = append(w.view.Nodes, ring.NodeInfo{Node: ring.Node{ID: id}, Alive: true})
		peers := func(id ring.NodeID) quorum.Replica { return link{w.meters[id].o.Queries} }
		w.meters[id] = New(Options{
			Self: id, Users: func() *users.Table { return table }, View: view, Partitions: partitions,
			Queries: query.New(query.Options{Self: id, View: view, Peers: peers}),
			Members: func(p ring.Partition) []ring.NodeID { return []ring.NodeID{ids[p%2], ids[1-p%2]} },
			Heads:   w.heads, Unloaded: func(p ring.Partition) bool { return w.unloaded[p] },
			Era: func() uint32 { return era }, Wall: func() time.Time { return time.Unix(now, 0) },
			Logger: slog.New(slog.DiscardHandler),
		})
	}
	return w
}

func (w *world) heads(p ring.Partition, after []byte, visit func(key, head []byte, omitted int) error) error {
	if w.unloaded[p] {
		panic("the scan would fetch a partition from the bucket")
	}
	for _, key := range slices.Sorted(maps.Keys(w.records[p])) {
		if key <= string(after) {
			continue
		}
		w.visited++
		time.Sleep(w.perRecord)
		if err := visit([]byte(key), record.Append(nil, []byte(key), new(w.records[p][key])), omitted); err != nil {
			return err
		}
		if w.failing[p] {
			return errors.New("read error")
		}
	}
	return nil
}

// put stores a key in partition p, and returns what it counts for.
func (w *world) put(p int, key string) int64 {
	w.records[p][key] = record.Record{Kind: record.Value, Era: era, Expiry: now + 1, Value: []byte("v")}
	return int64(len(key) + 1 + omitted)
}

// measure lets the given nodes scan, and returns the bytes of app according to node a, or -1.
func (w *world) measure(t *testing.T, scanning ...ring.NodeID) int64 {
	for _, id := range scanning {
		w.meters[id].scan(t.Context())
	}
	w.meters["a"].sum(t.Context())
	if stored := w.meters["a"].o.Users().Usage()[0].StoredBytes; stored != nil {
		return *stored
	}
	return -1
}

func TestCountsLiveRecordsUnderThePrefixesOnce(t *testing.T) {
	w := newWorld(t, "prefix app b:\nprefix app b:1\nprefix app \"d\\x00\"\nprefix app \"\\xff\"")
	want := w.put(0, "b:") + w.put(1, "b:1") + w.put(2, "d\x00") + w.put(3, "\xff\xff")
	for i := range 2*pageRecords + 1 {
		want += w.put(1, fmt.Sprint("b:2", i))
	}
	for _, key := range []string{
		"b", "b9" + strings.Repeat("\xff", record.MaxKey-2), "b9" + strings.Repeat("\xff", record.MaxKey-1), "b;", "d",
		"d\x01", "b:" + strings.Repeat("i", record.MaxKey),
	} {
		w.put(0, key)
	}
	w.records[2]["b:deleted"] = record.Record{Kind: record.Tombstone, Era: era}
	w.records[2]["b:expired"] = record.Record{Kind: record.Value, Era: era, Expiry: now}
	w.records[2]["b:flushed"] = record.Record{Kind: record.Value}
	if got := w.measure(t, "a", "b"); got != want {
		t.Errorf("got %d bytes, want %d", got, want)
	}
}

func TestUserWithoutPrefixesHasAllKeys(t *testing.T) {
	w := newWorld(t, "")
	want := w.put(0, "\x00") + w.put(1, "\xff")
	if got := w.measure(t, "a", "b"); got != want {
		t.Errorf("got %d bytes, want %d", got, want)
	}
}

func TestPartitionsWithoutAScanAreEstimated(t *testing.T) {
	const rule = "prefix app k"
	filled := func(files ...string) (w *world, total int64) {
		w = newWorld(t, files...)
		for p := range partitions {
			total += w.put(p, "k1") + w.put(p, "k2")
			w.put(p, "other")
		}
		return w, total
	}
	w, want := filled(rule)
	if got := w.measure(t); got != -1 {
		t.Errorf("before any scan: %d bytes", got)
	}
	if got := w.measure(t, "b"); got != want {
		t.Errorf("before the node's own scan: %d bytes, want %d", got, want)
	}
	w.unloaded, w.failing = map[ring.Partition]bool{0: true}, map[ring.Partition]bool{1: true}
	if got := w.measure(t, "a", "b"); got != want {
		t.Errorf("without two partitions: %d bytes, want %d", got, want)
	}

	w, want = filled(rule, "prefix app other")
	if got := w.measure(t, "a", "b"); got != want {
		t.Errorf("while the user files differ: %d bytes, want %d", got, want)
	}

	w, want = filled(rule)
	want += w.put(1, "k3")
	w.view.Nodes[1].Alive = false
	if got := w.measure(t, "a"); got != want {
		t.Errorf("while a node is down: %d bytes, want %d", got, want)
	}
}

func TestScanRestsAndSkipsOtherKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "prefix app m")
		w.perRecord = time.Millisecond
		for i := range 100 {
			w.put(0, fmt.Sprint("a", i))
			w.put(0, fmt.Sprint("m", i))
			w.put(0, fmt.Sprint("z", i))
		}
		began := time.Now()
		w.measure(t, "a", "b")
		if took := time.Since(began); w.visited != 101 || took != (1+rest)*101*time.Millisecond {
			t.Errorf("visited %d records in %v", w.visited, took)
		}
	})
}
