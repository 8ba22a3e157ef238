package placement

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replica"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/test/storagetest"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// memoryDisk is the storage and journal of a replica with one partition.
type memoryDisk struct {
	mu      sync.Mutex
	records map[string][]byte
	sorted  []string
}

func (d *memoryDisk) Get(dst []byte, _ ring.Partition, _ uint64, key []byte) ([]byte, bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	enc, found := d.records[string(key)]
	return append(dst, enc...), found, nil
}

func (d *memoryDisk) Peek(dst []byte, p ring.Partition, hash uint64, key []byte) ([]byte, bool, bool, error) {
	enc, found, err := d.Get(dst, p, hash, key)
	return enc, found, true, err
}

func (*memoryDisk) PeekBallot(ring.Partition, uint64, []byte) (record.Ballot, uint32, bool) {
	return record.Ballot{}, 0, false
}

func (d *memoryDisk) Put(_ ring.Partition, _ uint64, key, enc []byte, done interface{ Committed(error) }) {
	d.mu.Lock()
	d.records[string(key)], d.sorted = bytes.Clone(enc), nil
	d.mu.Unlock()
	done.Committed(nil)
}

func (d *memoryDisk) Purge(_ ring.Partition, _ uint64, key []byte, done interface{ Committed(error) }) {
	d.mu.Lock()
	delete(d.records, string(key))
	d.sorted = nil
	d.mu.Unlock()
	done.Committed(nil)
}

func (d *memoryDisk) Scan(p ring.Partition, after []byte, fn func(key, enc []byte) error) error {
	d.mu.Lock()
	if d.sorted == nil {
		d.sorted = slices.Sorted(maps.Keys(d.records))
	}
	keys := d.sorted
	d.mu.Unlock()
	first, _ := slices.BinarySearch(keys, string(after)+"\x00")
	for _, key := range keys[first:] {
		enc, _, _ := d.Get(nil, p, 0, []byte(key))
		if err := fn([]byte(key), enc); err != nil {
			return err
		}
	}
	return nil
}

func (*memoryDisk) Meta(string) ([]byte, error) { return nil, nil }

func (*memoryDisk) PutMeta(_ string, _ []byte, done interface{ Committed(error) }) {
	done.Committed(nil)
}

// movingPartition is a configuration that never changes.
type movingPartition struct{ c ring.Configuration }

func (m movingPartition) Configuration(ring.Partition) ring.Configuration { return m.c }
func (movingPartition) Adopt(ring.Partition, ring.Configuration) bool     { return false }

// countingPeer is a link to a real replica, and counts the records that it sends.
type countingPeer struct {
	*replica.Replica
	sent, pages *atomic.Int64
}

func (countingPeer) Flush()        {}
func (countingPeer) Healthy() bool { return true }

func (p countingPeer) Send(call *message.Call) {
	if call = call.Keep(); call.Kind == message.Transfer {
		call.Completion = pageCounter{p, call.Completion}
	}
	p.Replica.Send(call)
}

type pageCounter struct {
	peer countingPeer
	next message.Completion
}

func (c pageCounter) Done(call *message.Call) {
	page, _, _ := replicas.ParsePage(call.Reply.Items)
	c.peer.sent.Add(int64(len(page.Rows)))
	c.peer.pages.Add(1)
	c.next.Done(call)
}

// records is the content of a partition.
type records map[string][]byte

// put stores keys first to first+n-1 as of a time.
func (rs records) put(first, n int, at time.Time, r record.Record) {
	r.Ballot = ballotAt(at)
	if r.Version = r.Ballot.Stamp; r.Kind == record.Value {
		r.CAS, r.Value = r.Version, make([]byte, 100)
	}
	for i := range n {
		key := recordKey(first + i)
		rs[key] = record.Append(nil, []byte(key), &r)
	}
}

func recordKey(i int) string { return fmt.Sprintf("%016x", ring.Hash(fmt.Append(nil, i))) }

func ballotAt(at time.Time) record.Ballot {
	return record.Ballot{Epoch: 1, Stamp: record.NewStamp(record.Ticks(at), 1)}
}

// pullAfterPreload moves a partition to a node that has a snapshot of it, checks that the node then holds exactly the
// current records, and returns how many records and pages the old members sent.
func pullAfterPreload(
	t *testing.T, snapshot, current records, cut time.Time, fence record.Ballot,
) (sentRecords, sentPages int64) {
	joint := ring.Configuration{Epoch: 2, Members: []ring.NodeID{"b", "c", "d"}, Next: []ring.NodeID{"a", "c", "d"}}
	table, logger, own := movingPartition{joint}, slog.New(slog.DiscardHandler), records{}
	var sent, pages atomic.Int64
	peers := map[ring.NodeID]countingPeer{}
	for id, held := range map[ring.NodeID]records{"a": own, "b": current, "c": current, "d": current} {
		disk := &memoryDisk{records: held}
		clock, err := replica.OpenFence(disk, time.Now)
		if err != nil {
			t.Fatal(err)
		}
		r := replica.New(replica.Options{
			Self: id, Storage: storagetest.On(disk), Journal: disk,
			Fence: clock, Configurations: table, Partitions: 1,
			PromiseSlots: 256, Refused: func(error) bool { return false }, Wall: time.Now, Logger: logger,
			Clock: time.Now, NoRoom: storagetest.NoRoom, Reaches: storagetest.Reaches,
		})
		if peers[id] = (countingPeer{r, &sent, &pages}); id != "a" {
			r.MarkPulled(0, 1, fence, func(error) {}) // sets the purge fence
		}
	}
	m := newMover(Options{
		Self: "a", Partitions: 1, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Local: peers["a"].Replica,
		Configuration: table.Configuration, Peer: func(id ring.NodeID) Replica { return peers[id] },
		Renew: func([]byte) bool { return true }, Timeout: time.Second, Logger: logger,
		ReadSnapshot: func(
			_ context.Context, _ ring.Partition, _ record.Ballot, take func(time.Time, []byte, []byte) error,
		) error {
			for key, enc := range snapshot {
				if err := take(cut, []byte(key), enc); err != nil {
					return err
				}
			}
			return nil
		},
	})
	if err := m.pull(t.Context(), 0, joint); err != nil {
		t.Fatal(err)
	}
	if !maps.EqualFunc(own, current, bytes.Equal) {
		t.Errorf("the new member's %d records differ from the old members' %d", len(own), len(current))
	}
	return sent.Load(), pages.Load()
}

func TestPullAfterPreloadSendsOnlyTheChanges(t *testing.T) {
	const total, changed, leaf = 100_000, 100, 100_000 / message.Leaves
	const pageEnds = total * 200 / (16 * message.BulkPageBytes) // records that only end a page, per scan
	cut := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	old, value := cut.Add(-time.Hour), record.Record{Kind: record.Value}
	tombstone := record.Record{Kind: record.Tombstone}
	for _, c := range []struct {
		name string
		// change runs after 0.1% of the keys were overwritten, and returns the purge fence.
		change func(snapshot, current records) record.Ballot
		most   int64
	}{
		{name: "overwritten", most: changed + pageEnds},
		{name: "created and deleted", most: 3*changed + pageEnds, change: func(_, current records) record.Ballot {
			current.put(total, changed, cut.Add(time.Second), value)
			current.put(changed, changed, cut.Add(time.Second), tombstone)
			return record.Ballot{}
		}},
		{name: "loaded just before the cut", most: changed + pageEnds, change: func(s, current records) record.Ballot {
			s.put(changed, total/2, cut.Add(-time.Second), value)
			current.put(changed, total/2, cut.Add(-time.Second), value)
			return record.Ballot{}
		}},
		{name: "a slow clock", most: 3*changed + 2*pageEnds, change: func(_, current records) record.Ballot {
			current.put(changed, changed, cut.Add(-9*time.Second), value)
			return record.Ballot{}
		}},
		{name: "beyond the margin", most: changed + 2*leaf, change: func(_, current records) record.Ballot {
			current.put(changed, 1, cut.Add(-time.Minute), value)
			return record.Ballot{}
		}},
		{name: "mostly purged", most: 2*changed + pageEnds, change: func(s, current records) record.Ballot {
			s.put(total, 1000, old, tombstone)
			s.put(total+1000, 1000, old, record.Record{Kind: record.Value, Expiry: uint32(old.Unix()) + 60})
			current.put(total, changed, old, tombstone)
			for _, rs := range []records{s, current} { // the fence does not cover these
				rs.put(total+2000, 1000, cut.Add(-time.Minute), tombstone)
			}
			return ballotAt(old.Add(time.Minute))
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Until(cut.Add(time.Hour)))
				snapshot, fence := records{}, record.Ballot{}
				snapshot.put(0, total, old, value)
				current := maps.Clone(snapshot)
				if current.put(0, changed, cut.Add(time.Minute), value); c.change != nil {
					fence = c.change(snapshot, current)
				}
				sent, pages := pullAfterPreload(t, snapshot, current, cut, fence)
				t.Logf("%d records in %d pages", sent, pages)
				if sent > c.most || pages < pageEnds {
					t.Errorf("want at most %d records, and a page for each part of the scan", c.most)
				}
			})
		})
	}
}
