package quorum

import (
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replica"
	"kai/node/internal/test/storagetest"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// coldMemory is a disk on which a lookup takes diskTime, and brings the key into memory.
type coldMemory struct {
	*memory
	cached sync.Map
}

const diskTime = 500 * time.Microsecond

func (m *coldMemory) warm(key []byte) bool { _, ok := m.cached.Load(string(key)); return ok }

func (m *coldMemory) Peek(dst []byte, p ring.Partition, hash uint64, key []byte) ([]byte, bool, bool, error) {
	if !m.warm(key) {
		return dst, false, false, nil
	}
	return m.memory.Peek(dst, p, hash, key)
}

func (m *coldMemory) PeekBallot(p ring.Partition, hash uint64, key []byte) (record.Ballot, uint32, bool) {
	b, holds, _ := m.memory.PeekBallot(p, hash, key)
	return b, holds, m.warm(key)
}

func (m *coldMemory) Get(dst []byte, p ring.Partition, hash uint64, key []byte) ([]byte, bool, error) {
	time.Sleep(diskTime)
	m.cached.Store(string(key), true)
	return m.memory.Get(dst, p, hash, key)
}

func (m *coldMemory) Scan(p ring.Partition, _ []byte, visit func(key, enc []byte) error) error {
	for key, enc := range m.records {
		if ring.PartitionOf(ring.Hash([]byte(key)), partitions) == p {
			_ = visit([]byte(key), enc) // the sums' visitor does not fail
		}
	}
	return nil
}

func (w localWire) SumWith(p ring.Partition, hash uint64, key []byte, b record.Ballot) (uint64, bool) {
	return w.to.replica.SumWith(p, hash, key, b)
}

// restartCold gives the nodes replicas that have no key in memory, and know their sums.
func (r *rig) restartCold() {
	for _, nd := range r.nodes {
		nd.replica = replica.New(replica.Options{
			Self: nd.id, Storage: storagetest.On(&coldMemory{memory: nd.disk}), Journal: nd.disk,
			Fence:          nd.stamps.Fence,
			Configurations: &nd.table, Partitions: partitions, PromiseSlots: 1024, Wall: wall,
			Clock: wall, NoRoom: storagetest.NoRoom, Reaches: storagetest.Reaches,
			Logger: slog.New(slog.DiscardHandler),
		})
		for p := range ring.Partition(partitions) {
			nd.replica.Send(&message.Call{
				Request: message.Request{Kind: message.Sums, Partition: p, Epoch: 1}, Completion: ignore{},
			})
			time.Sleep(time.Millisecond)
		}
	}
}

// getAll reads 16 keys at once, and returns the lookups in the whole cluster and the time that took.
func (r *rig) getAll(origin int) (lookups uint64, took time.Duration) {
	ops, results := make([]record.Op, 16), make([]record.Result, 16)
	for i := range ops {
		ops[i].Key = fmt.Append(nil, "key", i)
	}
	s := r.nodes[origin].Session()
	defer s.Close()
	took = s.Execute(ops, results)
	for i, res := range results {
		if i < 12 {
			r.want("get", res, record.Found, "v")
		} else {
			r.want("get", res, record.NotFound, "")
		}
	}
	for _, nd := range r.nodes {
		lookups += nd.replica.Counters().DiskReads.Load()
	}
	return lookups, took
}

func TestAnUncachedGetCostsOneLookup(t *testing.T) {
	for _, c := range []struct {
		name   string
		origin int
		want   uint64
	}{{"at a replica", 0, 16}, {"at another node", 3, 16}} {
		bubble(t, func(t *testing.T) {
			r := newRig(t, 4, majority)
			r.inOrder(0, sets(12))
			r.restartCold()
			if lookups, took := r.getAll(c.origin); lookups != c.want || took != diskTime {
				t.Errorf("%s: %d lookups in %v, want %d at once", c.name, lookups, took, c.want)
			}
		})
	}
}

func TestAnUncachedSetCostsOneLookupUnderAWidePromise(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		ops := sets(12)
		r.inOrder(0, ops)
		r.restartCold()
		c := r.nodes[0].Coordinator
		for p := range ring.Partition(partitions) {
			(*c.wides.parts.Load())[p].now.Store(c.widen(p, c.Routes().group(p)))
		}
		for _, op := range ops {
			op.Value = []byte("longer")
			r.want("set", r.do(3, op), record.Stored, "")
		}
		for i, want := range []uint64{12, 0, 0} {
			_, held := r.nodes[i].replica.Held()
			_, wantHeld := r.nodes[0].replica.Held()
			if n := r.nodes[i].replica.Counters().DiskReads.Load(); n != want || held != wantHeld || held == 0 {
				t.Errorf("node %d: %d lookups and %d bytes, want %d and %d", i, n, held, want, wantHeld)
			}
		}
	})
}

func TestDifferentSumsHideNoWrite(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		r.do(0, set("old"))
		r.nodes[0].wires[2].answer(message.Unreachable)
		r.do(0, set("new"))
		r.restartCold()
		r.want("get at the replica that missed the write", r.do(2, get()), record.Found, "new")
	})
}
