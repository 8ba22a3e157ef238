package quorum

import (
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

func TestStickyTable(t *testing.T) {
	var s sticky
	s.init(16)
	ballot := func(epoch uint32, stamp int) record.Ballot {
		return record.Ballot{Epoch: epoch, Stamp: record.Stamp(stamp)}
	}
	hash := func(i int) uint64 { return uint64(i * len(s.buckets)) } // all in bucket 0, that of hash 0 too
	for i := range 5 {
		s.put(hash(i), ballot(2, 10*i+1), ballot(2, 10*i+2))
	}
	s.put(hash(1), ballot(2, 91), ballot(2, 92)) // written again, in its place
	if _, ok := s.take(hash(0)); ok {
		t.Error("the key written least recently is still there")
	}
	for i, want := range map[int]int{1: 91, 2: 21, 3: 31, 4: 41} {
		e, ok := s.take(hash(i))
		if !ok || e != (stickyEntry{hash: hash(i), acc: record.Stamp(want), next: record.Stamp(want + 1), epoch: 2}) {
			t.Errorf("key %d: %+v %v", i, e, ok)
		}
		if _, ok := s.take(hash(i)); ok {
			t.Errorf("key %d: a ballot for twice", i)
		}
	}
	s.put(hash(1), ballot(1, 5), ballot(2, 6))
	if _, ok := s.take(hash(1)); ok {
		t.Error("the shortcut outlived its epoch")
	}
}

// The promise for an absent key serves the key's next write, and no other key with the same hash.
func TestPromiseOfAnAbsentKey(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 3, majority)
		c := r.nodes[0].Coordinator
		r.want("incr", r.do(0, incr()), record.NotFound, "")
		r.want("add", r.do(0, op(record.Add, "1")), record.Stored, "")
		if prepares := c.counters.Rounds.Load(); prepares != 1 {
			t.Errorf("a missed incr and its add needed %d prepares", prepares)
		}

		r.want("delete", r.do(0, record.Op{Kind: record.Delete, Key: []byte("absent")}), record.NotFound, "")
		l := &lane{key: []byte("collides"), hash: ring.Hash([]byte("absent"))}
		var g *Group
		l.p, g = c.group(l.hash)
		if b, ok := c.fromSticky(l, g, false); ok {
			t.Errorf("another key has got the promise %v", b)
		}
	})
}
