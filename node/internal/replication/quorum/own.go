package quorum

import (
	"bytes"
	"slices"
	"sync"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

const (
	// A period of own writes ends once it has ownKeys keys, or their values had ownBytes.
	ownKeys  = 32
	ownBytes = 1 << 20
	// missedBits is the size of ownWrites.missed.
	missedBits = 8192
)

// ownWrites is the writes of a session that the nearest replicas may lack. A write moves from recent to older, and is
// then either found on its replica or added to missed. So its size is bounded, and time alone never ends a doubt.
type ownWrites struct {
	recent, older writeList
	// nearest is Coordinator.nearest as of the first read after a write. Other replicas were never checked.
	nearest []ring.NodeID
	// missed has a bit for each range of hashes in which a replica lacked a write. Gets there need a quorum.
	missed *[missedBits / 64]uint64
}

type writeList struct {
	writes []ownWrite
	keys   []byte // backs the writes' keys
	bytes  int    // of their values
}

type ownWrite struct {
	hash uint64
	key  []byte
	// version is that of the round that answered the write, or 0. If that round wrote nothing, no state has it.
	version record.Version
	settled bool // the replica has it, or a later write of the key has taken its place
}

func (l *writeList) full() bool { return len(l.writes) >= ownKeys || l.bytes >= ownBytes }

// noteWrites remembers the mutations whose outcome the client relies on. A negative answer such as EXISTS is among
// them, so that the client's next get sees the reason for it.
func (s *Session) noteWrites(muts []*forward) {
	if s.nearest == nil {
		return
	}
	for _, f := range muts {
		m, version := &f.m, f.version
		switch status := m.res.Status; {
		case !m.op.Mutates(), status == record.NoStatus, status == record.Unavailable, status == record.Corrupt,
			status == record.Unknown && !s.sentNoreply():
			continue
		case status == record.Unknown:
			version = 0
		case m.sequenced: // this node has coordinated it
			version = m.version
		}
		if s.own == nil {
			s.own = new(ownWrites)
		}
		if earlier := s.own.find(m.hash, m.op.Key); earlier != nil {
			earlier.settled = true
		}
		l := &s.own.recent
		l.keys = append(l.keys, m.op.Key...)
		l.writes = append(l.writes, ownWrite{hash: m.hash, key: l.keys[len(l.keys)-len(m.op.Key):], version: version})
		l.bytes += len(m.op.Value)
	}
}

// find returns the write of a key that is not settled, or nil.
func (w *ownWrites) find(hash uint64, key []byte) *ownWrite {
	for _, writes := range [...][]ownWrite{w.recent.writes, w.older.writes} {
		for i := range writes {
			if x := &writes[i]; x.hash == hash && !x.settled && bytes.Equal(x.key, key) {
				return x
			}
		}
	}
	return nil
}

// allows reports whether the nearest replica has every write of a key that find does not return.
func (w *ownWrites) allows(nearest []ring.NodeID, p ring.Partition, hash uint64) bool {
	if w.nearest == nil {
		w.nearest = nearest
	}
	bit := ring.PartitionOf(hash, missedBits)
	return w.nearest[p] == nearest[p] && (w.missed == nil || w.missed[bit/64]&(1<<(bit%64)) == 0)
}

// retireWrites reads the older writes back from the nearest replicas, and starts a new period.
//
//go:noinline
func (s *Session) retireWrites() {
	w, check := s.own, verifiers.Get().(*verifier)
	for _, x := range w.older.writes {
		if !x.settled {
			check.ops = append(check.ops, record.Op{Kind: record.Get, Key: x.key})
		}
	}
	if len(check.ops) > 0 {
		check.results = slices.Grow(check.results, len(check.ops))[:len(check.ops)]
		meter, caller := s.meter, s.caller
		s.meter, s.caller, s.verifying = check, nil, true
		s.run(check.ops[:s.segment(check.ops)], check.results)
		s.meter, s.caller, s.verifying = meter, caller, false
		s.recycle()
	}
	clear(check.ops)
	clear(check.results)
	check.ops, check.results = check.ops[:0], check.results[:0]
	verifiers.Put(check)
	for _, x := range w.older.writes {
		if x.settled {
			continue
		}
		if w.missed == nil {
			w.missed = new([missedBits / 64]uint64)
		}
		bit := ring.PartitionOf(x.hash, missedBits)
		w.missed[bit/64] |= 1 << (bit % 64)
	}
	w.older, w.recent = w.recent, writeList{writes: w.older.writes[:0], keys: w.older.keys[:0]}
}

// verifier is the memory of retireWrites, and a Meter that keeps no large value.
type verifier struct {
	ops     []record.Op
	results []record.Result
}

var verifiers = sync.Pool{New: func() any { return new(verifier) }}

func (*verifier) Charge(int) bool { return false }
