package repair

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replica"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/storage/damage"
	"kai/node/internal/storage/store"
	"kai/node/internal/test/memstore"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/simtest"
	"kai/node/internal/test/storagetest"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

var majorityOfThree = ring.Quorum{N: 3, R: 2, W: 2}

// ward is one partition on three replicas with real stores. The tests play the coordinator.
type ward struct {
	t       *testing.T
	nodes   map[ring.NodeID]*patient
	members ring.Configuration
	tune    func(*replica.Options)
}

type patient struct {
	*replica.Replica
	*Repairer
	disk  *memstore.Disk
	table *memstore.Table
	store *store.Store
	stop  func()
	down  bool
	// failures is how many more lookups of records in the table fail.
	failures int
	scans    atomic.Int64 // of the table
}

// failingTable is the table of a patient.
type failingTable struct {
	*memstore.Table
	n *patient
}

func (t failingTable) Get(dst, key []byte) ([]byte, bool, error) {
	if key[0] == 'r' && t.n.failures > 0 {
		t.n.failures--
		return dst, false, record.ErrCorrupt
	}
	return t.Table.Get(dst, key)
}

func (t failingTable) Scan(from, to []byte, fn func(key, value []byte) error) error {
	t.n.scans.Add(1)
	return t.Table.Scan(from, to, fn)
}

func (n *patient) Healthy() bool { return !n.down }

func (w *ward) Configuration(ring.Partition) ring.Configuration { return w.members }
func (w *ward) Adopt(ring.Partition, ring.Configuration) bool   { return false }

func newWard(t *testing.T) *ward { return newWardWith(t, func(*replica.Options) {}) }

func newWardWith(t *testing.T, tune func(*replica.Options)) *ward {
	time.Sleep(time.Until(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))) // synctest starts before the records' epoch
	w := &ward{t: t, nodes: map[ring.NodeID]*patient{}, tune: tune}
	w.members = ring.Configuration{Epoch: 1, Members: []ring.NodeID{"a", "b", "c"}}
	for _, id := range w.members.Members {
		w.nodes[id] = &patient{disk: memstore.NewDisk(memstore.DiskOptions{}), table: memstore.NewTable()}
		w.start(id)
		t.Cleanup(func() { w.nodes[id].stop() })
	}
	return w
}

func (w *ward) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *ward) start(id ring.NodeID) {
	n, log := w.nodes[id], slog.New(slog.DiscardHandler)
	s, err := storagetest.Open(store.Options{
		Disk: n.disk, Table: failingTable{n.table, n},
		OverlayBytes: 1 << 20, SegmentBytes: 256 << 10, ReserveBytes: -1,
	})
	w.must(err)
	n.store = s
	ctx, cancel := context.WithCancel(context.Background())
	ran := make(chan error, 1)
	go func() { ran <- s.Run(ctx) }()
	n.stop = func() {
		cancel()
		w.must(errors.Join(<-ran, s.Close()))
	}
	fence, err := replica.OpenFence(s, time.Now)
	w.must(err)
	o := replica.Options{
		Self: id, Storage: s, Journal: s, Fence: fence, Configurations: w, Partitions: 1, PromiseSlots: 256,
		Refused: func(err error) bool { return errors.Is(err, store.ErrBusy) }, Wall: time.Now, Logger: log,
		ChangeIndexBytes: 1 << 20,
		Clock:            time.Now, NoRoom: storagetest.NoRoom, Reaches: storagetest.Reaches,
	}
	w.tune(&o)
	n.Replica = replica.New(o)
	w.must(n.LoadPulled(s.Meta))
	n.Repairer = newRepairer(Options{
		Self: id, Partitions: 1, Configuration: w.Configuration, Local: n.Replica, Timeout: 10 * time.Second,
		Peer: func(id ring.NodeID) Replica { return w.nodes[id] }, Logger: log,
	})
}

func (w *ward) ask(id ring.NodeID, q message.Request) message.Reply {
	q.Epoch, q.Hash, q.Timeout = 1, ring.Hash(q.Key), 10*time.Second
	return replicas.Ask(context.Background(), w.nodes[id], q)
}

// next returns a ballot above everything that has been promised.
func (w *ward) next() record.Ballot {
	time.Sleep(5 * time.Second)
	return record.Ballot{Epoch: 1, Stamp: record.NewStamp(record.Ticks(time.Now()), 1)}
}

func acceptOf(key string, b record.Ballot, kind record.Kind) message.Request {
	enc := record.Append(nil, []byte(key), &record.Record{Ballot: b, Version: b.Stamp, CAS: b.Stamp, Kind: kind})
	return message.Request{Kind: message.Accept, Key: []byte(key), Record: enc}
}

func (w *ward) send(q message.Request, to ...ring.NodeID) {
	w.t.Helper()
	for _, id := range to {
		if reply := w.ask(id, q); reply.Status != message.OK {
			w.t.Fatalf("%s answers %s to a %s", id, reply.Status, q.Kind)
		}
	}
}

// set stores a new value on some replicas.
func (w *ward) set(key string, to ...ring.NodeID) record.Ballot {
	w.t.Helper()
	b := w.next()
	w.send(acceptOf(key, b, record.Value), to...)
	return b
}

// tamper replaces a key's row while the node is stopped, or removes it if enc is nil.
func (w *ward) tamper(id ring.NodeID, key string, enc []byte) {
	w.nodes[id].stop()
	w.must(w.nodes[id].table.Apply([]store.Row{rowOf(key, enc)}))
	w.start(id)
}

// lose is tamper, followed by the scan that finds it.
func (w *ward) lose(id ring.NodeID, key string, enc []byte) {
	w.tamper(id, key, enc)
	w.ask(id, message.Request{Kind: message.Sums})
}

// loseUnnoticed removes a key's row from a running node.
func (w *ward) loseUnnoticed(id ring.NodeID, key string) {
	for !w.nodes[id].store.PrepareDrop(0) { // it brings the records into the table
	}
	w.must(w.nodes[id].table.Apply([]store.Row{rowOf(key, nil)}))
}

func rowOf(key string, enc []byte) store.Row {
	return store.Row{Key: slices.Concat([]byte("r\x00\x00\x00\x00"), []byte(key)), Value: enc, Delete: enc == nil}
}

func (w *ward) heal(id ring.NodeID) error {
	return w.nodes[id].heal(context.Background(), 0, majorityOfThree, false)
}

// holds returns an error unless the replica answers a read of the key with that ballot.
func (w *ward) holds(id ring.NodeID, key string, want record.Ballot) error {
	if reply := w.ask(id, message.Request{Kind: message.Read, Key: []byte(key)}); reply.Status != message.OK {
		return fmt.Errorf("%s answers %s for %s", id, reply.Status, key)
	} else if reply.Ballot != want {
		return fmt.Errorf("%s has the wrong state of %s: %v, want %v", id, key, reply.Ballot, want)
	}
	return nil
}

// refuses returns an error if the replica answers anything that depends on its records.
func (w *ward) refuses(id ring.NodeID) error {
	key, b := []byte("other"), w.next()
	for _, q := range []message.Request{
		{Kind: message.Read, Key: key}, {Kind: message.Prepare, Key: key, Ballot: b},
		acceptOf("other", b, record.Value), {Kind: message.PrepareAll, Ballot: b},
		{Kind: message.Sums}, {Kind: message.List},
		{Kind: message.Transfer, Items: replicas.AllLeaves()[:]}, {Kind: message.Fetch, Items: []byte{1, 'k'}},
	} {
		if reply := w.ask(id, q); reply.Status != message.Corrupt {
			return fmt.Errorf("%s still votes: it answers %s to a %s", id, reply.Status, q.Kind)
		}
	}
	if s, _, _, _ := w.nodes[id].ReadNow(nil, 0, 1, ring.Hash(key), key); s != message.Corrupt {
		return fmt.Errorf("%s still answers alone: %s", id, s)
	}
	return nil
}

var healStories = map[string]func(*ward) error{
	"it waits for the only other holder": func(w *ward) error {
		b := w.set("key", "a", "b")
		w.lose("a", "key", nil)
		w.nodes["b"].down = true
		if w.heal("a") == nil {
			return errors.New("a is repaired without b")
		}
		if err := w.refuses("a"); err != nil {
			return err
		}
		w.nodes["b"].down = false
		return errors.Join(w.heal("a"), w.holds("a", "key", b))
	},
	"a record has gone back": func(w *ward) error {
		old := w.set("key", "a", "b", "c")
		b := w.set("key", "a", "c")
		w.lose("a", "key", acceptOf("key", old, record.Value).Record)
		if err := errors.Join(w.refuses("a"), w.heal("a"), w.holds("a", "key", b)); err != nil {
			return err
		}
		own, theirs := w.ask("a", message.Request{Kind: message.Sums}), w.ask("c", message.Request{Kind: message.Sums})
		if !slices.Equal(own.Items, theirs.Items) {
			return errors.New("the sums of a do not describe its records")
		}
		return nil
	},
	"a purged record has returned": func(w *ward) error {
		old, kept := w.set("key", "a", "b", "c"), w.set("kept", "a", "b")
		dead := w.next()
		w.send(acceptOf("key", dead, record.Tombstone), "a", "b", "c")
		items := message.AppendDead(nil, []byte("key"), dead)
		purge := message.Request{Kind: message.Purge, Ballot: w.next(), Items: items}
		for _, purge.Digest = range []bool{true, false} {
			w.send(purge, "a", "b", "c")
		}
		w.lose("a", "key", acceptOf("key", old, record.Value).Record)
		return errors.Join(w.heal("a"), w.holds("a", "key", record.Ballot{}), w.holds("a", "kept", kept))
	},
	"a purged record has returned to the only replica": func(w *ward) error {
		w.members.Members = []ring.NodeID{"a"}
		old, kept, dead := w.set("key", "a"), w.set("kept", "a"), w.next()
		w.send(acceptOf("key", dead, record.Tombstone), "a")
		cut, later := time.Now(), w.set("later", "a")
		items := message.AppendDead(nil, []byte("key"), dead)
		purge := message.Request{Kind: message.Purge, Ballot: w.next(), Items: items}
		for _, purge.Digest = range []bool{true, false} {
			w.send(purge, "a")
		}
		w.lose("a", "key", acceptOf("key", old, record.Value).Record)
		a, outage := w.nodes["a"], errors.New("the bucket does not answer")
		a.o.Snapshot = func(_ context.Context, _ ring.Partition, fn func([]byte)) (time.Time, error) {
			if outage == nil {
				fn([]byte("kept"))
			}
			return cut, outage
		}
		if err := a.AcceptLoss(context.Background(), 0, majorityOfThree); !errors.Is(err, outage) {
			return fmt.Errorf("a is recovered without its snapshot: %v", err)
		}
		outage = nil
		return errors.Join(a.AcceptLoss(context.Background(), 0, majorityOfThree),
			w.holds("a", "key", record.Ballot{}), w.holds("a", "kept", kept), w.holds("a", "later", later))
	},
	// The coordinator still counts the acknowledgement of a, so one from b would make the write chosen.
	"the rest of a round arrives late": func(w *ward) error {
		late := acceptOf("key", w.set("key", "a"), record.Value)
		w.lose("a", "key", nil)
		if err := w.heal("a"); err != nil {
			return err
		}
		if w.ask("b", late).Status == message.OK {
			return errors.New("a write is acknowledged that only one replica holds")
		}
		return nil
	},
	"the holder of a key writes late": func(w *ward) error {
		b := w.next()
		w.send(message.Request{Kind: message.Prepare, Key: []byte("key"), Ballot: b, Hold: true}, "b")
		late := acceptOf("key", b, record.Value)
		w.send(late, "a")
		w.lose("a", "key", nil)
		if err := w.heal("a"); err != nil {
			return err
		}
		if late.Hold = true; w.ask("b", late).Status == message.OK {
			return errors.New("a write is acknowledged that only one replica holds")
		}
		return nil
	},
	"a source has lost the record too, unnoticed": func(w *ward) error {
		b := w.set("key", "a", "b")
		w.lose("a", "key", nil)
		w.ask("b", message.Request{Kind: message.Sums})
		w.loseUnnoticed("b", "key")
		if w.heal("a") == nil {
			return fmt.Errorf("a has taken the word of b: %w", w.holds("a", "key", b))
		}
		return w.refuses("b")
	},
	"a snapshot reads only the changes": func(w *ward) error {
		w.ask("a", message.Request{Kind: message.Sums})
		w.set("key", "a")
		w.loseUnnoticed("a", "key")
		since := []message.Question{{Leaf: message.Leaf(ring.Hash([]byte("key"))), Sums: []uint64{0}}}
		ignore := func(message.Change, []byte) error { return nil }
		if _, err := w.nodes["a"].OwnChanges(context.Background(), 0, since, ignore, nil); err == nil {
			return errors.New("the snapshot takes the record for purged")
		}
		return w.refuses("a")
	},
	"two replicas have lost different records": func(w *ward) error {
		x, y := w.set("x", "a", "b"), w.set("y", "a", "b")
		w.lose("a", "x", nil)
		w.lose("b", "y", nil)
		return errors.Join(w.heal("a"), w.heal("b"), w.holds("a", "x", x), w.holds("b", "y", y))
	},
	"all have lost different records": func(w *ward) error {
		x := w.set("x", "a", "b", "c")
		w.set("y", "a", "b", "c")
		z := w.set("z", "a", "b", "c")
		w.lose("a", "x", nil)
		w.lose("b", "y", nil)
		w.lose("c", "z", nil)
		return errors.Join(w.heal("a"), w.heal("b"), w.heal("c"), w.holds("a", "x", x), w.holds("c", "z", z))
	},
	"all have lost the same record": func(w *ward) error {
		w.set("key", "a", "b", "c")
		kept := w.set("kept", "b", "c")
		for _, id := range w.members.Members {
			w.lose(id, "key", nil)
		}
		if err := w.heal("a"); !errors.Is(err, damage.ErrNoReplica) {
			return fmt.Errorf("a is repaired without the record: %v", err)
		}
		err := w.nodes["a"].AcceptLoss(context.Background(), 0, majorityOfThree)
		return errors.Join(err, w.heal("b"), w.holds("a", "kept", kept), w.holds("b", "key", record.Ballot{}))
	},
	// Nobody else answers, so the replica can only find out by itself that it has everything.
	"one read fails during writes": func(w *ward) error {
		w.set("key", "a")
		w.tamper("a", "other", nil) // the record is now only in the table
		a := w.nodes["a"]
		w.nodes["b"].down, a.failures = true, 2 // those of the accept
		if reply := w.ask("a", acceptOf("key", w.next(), record.Value)); reply.Status != message.Corrupt {
			return fmt.Errorf("a answers %s", reply.Status)
		}
		a.failures = 0
		if err := w.heal("a"); err != nil {
			return err
		}
		return w.holds("a", "key", w.set("key", "a"))
	},
	"a row is corrupt": func(w *ward) error {
		b := w.set("key", "a", "b")
		w.tamper("a", "key", []byte("not a record, and long enough to be taken for one"))
		reply := w.ask("a", message.Request{Kind: message.Read, Key: []byte("key")})
		if reply.Status != message.Corrupt {
			return fmt.Errorf("a answers %s", reply.Status)
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		return errors.Join(w.nodes["a"].Heal(ctx, majorityOfThree), w.holds("a", "key", b))
	},
}

func playHealStory(t *testing.T, name string) (err error) {
	simtest.Run(t, 0, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // lets the timers of holds expire
		err = healStories[name](newWard(t))
	})
	return err
}

func TestHeal(t *testing.T) {
	for name := range healStories {
		t.Run(name, func(t *testing.T) {
			if err := playHealStory(t, name); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestHealMutants(t *testing.T) {
	for _, m := range []struct{ name, story, symptom string }{
		{"heal.NoVote", "it waits for the only other holder", "still votes"},
		{"heal.NotAlone", "it waits for the only other holder", "still answers alone"},
		{"heal.AllMembers", "it waits for the only other holder", "repaired without b"},
		{"heal.Barrier", "the rest of a round arrives late", "only one replica holds"},
		{"heal.Holds", "the holder of a key writes late", "only one replica holds"},
		{"heal.Leftovers", "a purged record has returned", "wrong state of key"},
		{"heal.DamagedSources", "two replicas have lost different records", "wrong state of x"},
		{"heal.Snapshot", "a purged record has returned to the only replica", "without its snapshot"},
		{"heal.SnapshotAge", "a purged record has returned to the only replica", "wrong state of later"},
		{"heal.Changes", "a snapshot reads only the changes", "for purged"},
		{"heal.Proof", "all have lost the same record", "repaired without the record"},
	} {
		t.Run(m.name, func(t *testing.T) {
			mutant.Catch(t, m.symptom, func() error { return playHealStory(t, m.story) }, m.name)
		})
	}
}
