package decision_test

import (
	"math"
	"testing"

	"kai/node/internal/cluster/placement"
	"kai/node/internal/replication/decision"
	"kai/node/record"
)

func TestEpoch(t *testing.T) {
	for _, want := range []uint32{2, 10, 1 << 24, math.MaxUint32} {
		if got, ok := decision.Epoch(placement.DecisionKey(17, want, 64)); !ok || got != want {
			t.Errorf("got %d, %t, want %d", got, ok, want)
		}
	}
	clients := placement.DecisionKey(0, 2, 1)[:record.MaxKey]
	for _, key := range [][]byte{nil, clients, placement.SlotKey(2), record.CutoffKey()} {
		if _, ok := decision.Epoch(key); ok {
			t.Errorf("%q counts as a decision", key)
		}
	}
}

func TestUntimely(t *testing.T) {
	key, stamp := placement.DecisionKey(0, 5, 1), record.NewStamp(100, 1)
	fresh, earlier, othersClock := record.NewStamp(101, 1), record.NewStamp(99, 1), record.NewStamp(200, 2)
	for name, c := range map[string]struct {
		epoch   uint32
		kind    record.Kind
		version record.Version
		want    bool
	}{
		"decided in the epoch before":       {4, record.Value, fresh, false},
		"undone from two epochs before":     {3, record.Value, fresh, false},
		"decided in its own epoch":          {5, record.Value, fresh, true},
		"decided after a recovery":          {1 << 24, record.Value, fresh, true},
		"renewed by its proposer":           {6, record.Value, earlier, false},
		"renewed by a node with slow clock": {6, record.Value, othersClock, false},
		"deleted in the epoch before":       {4, record.Tombstone, fresh, true},
		"deleted in its own epoch":          {5, record.Tombstone, fresh, false},
		"sealed without a value":            {6, record.Absent, 0, false},
	} {
		r := record.Record{Ballot: record.Ballot{Epoch: c.epoch, Stamp: stamp}, Kind: c.kind, Version: c.version}
		if got := decision.Untimely(key, record.Append(nil, key, &r)); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
