package continuous

import (
	"testing"
	"time"

	"kai/backup"
	"kai/node/record"
)

// A cluster that was recovered without a flush writes in the era before it, while the log's register has the flush.
func TestFlushInTheLogSparesMuchLaterWrites(t *testing.T) {
	for _, era := range []uint32{1, record.EraAfter(at(23))} {
		h := newHistory(t, state{key: "flushed", value: "x", written: -100})
		register := state{key: string(record.CutoffKey()), value: string(record.Cutoff{Era: era}.Encode()), written: 3}
		h.log(0, 5, nil, register, state{key: "also flushed", value: "x", written: 2})
		h.log(5, 100, nil, state{key: "later", value: "x", written: 60})
		p := h.expect(time.Time{}, map[string]string{"later": "x"})
		if got, err := p.FlushRegister(t.Context()); err != nil || got.Era != era {
			t.Errorf("the register is %+v, want era %d: %v", got, era, err)
		}
	}
}

// The register's partition is down when a delayed flush falls due, so the log has it as pending.
func TestDelayedFlushCountsOnceTheLogShowsItsEra(t *testing.T) {
	pending := record.Cutoff{Delay: time.Minute, Due: at(60), Next: record.EraAfter(at(80)), Sequence: 1}
	h := newHistory(t, state{key: "old", value: "x", written: -100})
	h.log(0, 5, nil, state{key: string(record.CutoffKey()), value: string(pending.Encode()), written: 3})
	h.log(5, 70, nil)
	h.expect(time.Time{}, map[string]string{"old": "x"})
	h.log(70, 75, nil, state{key: "new", value: "x", written: 72, era: pending.Next})
	h.expect(time.Time{}, map[string]string{"new": "x"})
	h.expect(at(50), map[string]string{"old": "x"})
}

// The log has no register for a flush that the generation has inherited, until that flush has run and updated it.
func TestInheritedFlushCountsOnceTheLogShowsItsEra(t *testing.T) {
	pending := record.Cutoff{Delay: time.Minute, Due: at(60), Next: record.EraAfter(at(80)), Sequence: 1}
	h := newHistory(t, state{key: "old", value: "x", written: -100},
		state{key: string(record.CutoffKey()), value: string(pending.Encode()), written: -3})
	h.base.Cluster = "earlier"
	h.log(0, 70, nil)
	h.expect(time.Time{}, map[string]string{"old": "x"})
	h.log(70, 75, nil, state{key: "new", value: "x", written: 72, era: pending.Next})
	h.expect(time.Time{}, map[string]string{"new": "x"})
	h.expect(at(50), map[string]string{"old": "x"})
}

// The nodes run an inherited flush even if they could not load the register's partition.
func TestInheritedFlushCountsWithoutTheRegistersPartition(t *testing.T) {
	h, era := newHistory(t), record.EraAfter(at(23))
	h.log(0, 5, nil, state{key: "new", value: "x", written: 4, era: era})
	base := &backup.Manifest{Begin: h.base, Entries: make([]backup.Entry, h.partitions)}
	p, err := Open(t.Context(), h.bucket, Target{Base: base, Cluster: "c", ReadBase: h.readBase}, nil)
	if err != nil {
		t.Fatal(err)
	}
	base.Entries[p.partitionOf(record.CutoffKey())].Unavailable = "origin"
	if got, err := p.FlushRegister(t.Context()); err != nil || got.Era != era {
		t.Errorf("the register is %+v, want era %d: %v", got, era, err)
	}
}
