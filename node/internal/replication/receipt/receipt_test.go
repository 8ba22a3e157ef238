package receipt

import (
	"bytes"
	"reflect"
	"slices"
	"testing"

	"kai/node/record"
)

const hash = 7

// succeed adds version to state, and its note to log. Its receipt, if res is not nil, has the version as ticket ID.
func succeed(log *Log, state *record.Record, version record.Version, res *record.Result) {
	note := BeginNote(nil, version, state, 3)
	if res != nil {
		note = AppendReceipt(note, uint64(version), res)
	}
	log.Add(hash, note)
	state.Succeed(version, 0, nil)
}

func find(log *Log, state *record.Record, t Ticket) (record.Result, record.Folded) {
	history := History{}
	history.Add(log.Answer(hash, Query([]Ticket{t})))
	for step := range history.Walk(state, t.After) {
		if step.Missing() {
			return record.Result{}, record.MaybeFolded
		}
		if res, _, ok := step.Receipt(t.ID, state.Value); ok {
			return res, record.IsFolded
		}
	}
	return record.Result{}, record.NotFolded
}

func TestAReceiptIsFoundBeyondTheLineage(t *testing.T) {
	var log Log
	var state record.Record
	want := record.Result{
		Status: record.Found, Marks: record.Won, Flags: 1, Expiry: 2, CAS: 1 << 62, Number: 4, Value: []byte("v"),
	}
	succeed(&log, &state, 100, &want)
	for v := range record.Version(3 * record.MaxRecent) {
		succeed(&log, &state, 101+v, &record.Result{Status: record.Stored})
	}
	if got, _ := find(&log, &state, Ticket{ID: 100, After: 99}); !reflect.DeepEqual(got, want) {
		t.Errorf("found %+v, want %+v", got, want)
	}
	if _, folded := find(&log, &state, Ticket{ID: 5, After: 99}); folded != record.NotFolded {
		t.Errorf("a ticket that was never proposed: %v", folded)
	}
}

func TestAnOlderClockHidesNoReceipt(t *testing.T) {
	var log Log
	var state record.Record
	succeed(&log, &state, 100, &record.Result{Status: record.Stored})
	succeed(&log, &state, 50, nil)
	if _, folded := find(&log, &state, Ticket{ID: 100, After: 99}); folded != record.IsFolded {
		t.Errorf("behind a lower version: %v", folded)
	}
}

func TestTheLogIsBoundedAndForgetsSafely(t *testing.T) {
	var log, other Log
	var state, busy record.Record
	succeed(&log, &state, 100, &record.Result{Status: record.Stored})
	for range 2 * bufferBytes / noteHead {
		log.Add(hash+shards, BeginNote(nil, 1, &busy, 0))
	}
	if s := &log.shards[hash%shards]; len(s.newer)+len(s.older) > 2*bufferBytes {
		t.Errorf("a shard holds %d bytes", len(s.newer)+len(s.older))
	}
	for _, l := range []*Log{&log, &other} {
		if _, folded := find(l, &state, Ticket{ID: 100, After: 99}); folded != record.MaybeFolded {
			t.Errorf("without the note: %v", folded)
		}
	}
}

func TestALargeValueComesFromTheState(t *testing.T) {
	var log Log
	state := record.Record{Value: bytes.Repeat([]byte("a"), maxValue+1)}
	succeed(&log, &state, 100, &record.Result{Status: record.Found, Value: state.Value})
	if got, _ := find(&log, &state, Ticket{ID: 100, After: 99}); !bytes.Equal(got.Value, state.Value) {
		t.Errorf("found %v with %d bytes", got.Status, len(got.Value))
	}
	state.Value = bytes.ToUpper(state.Value)
	if got, _ := find(&log, &state, Ticket{ID: 100, After: 99}); got.Status != record.Unknown {
		t.Errorf("after the value was replaced: %v", got.Status)
	}
}

// The wire allows a note 32 KiB, and 256 mutations can share a round.
func TestTheLargestNote(t *testing.T) {
	note := BeginNote(nil, 1, &record.Record{}, 0)
	for id := range uint64(256) {
		note = AppendReceipt(note, id, &record.Result{
			Status: record.Found, Flags: 1 << 31, Expiry: 1 << 31, CAS: 1 << 63, Number: 1 << 63,
			Value: make([]byte, maxValue),
		})
	}
	if len(note) > 32<<10 {
		t.Errorf("%d bytes", len(note))
	}
}

func TestTicket(t *testing.T) {
	for _, want := range []Ticket{{}, {ID: 1, After: 2}, {ID: 1 << 63, After: 1 << 62, Takeover: true}} {
		if got, ok := ParseTicket(want.Append(nil)); !ok || got != want {
			t.Errorf("parsed %+v, want %+v", got, want)
		}
	}
	if _, ok := ParseTicket([]byte{1}); ok {
		t.Error("a truncated ticket was accepted")
	}
}

// A peer's note is not verified on arrival. Whatever it holds, the search ends, and answers are bounded.
func FuzzNote(f *testing.F) {
	f.Add(AppendReceipt(BeginNote(nil, 100, &record.Record{Version: 100}, 0), 1, &record.Result{Status: record.Stored}))
	f.Fuzz(func(t *testing.T, note []byte) {
		var log Log
		log.Add(hash, slices.Clone(note))
		if res, _ := find(&log, &record.Record{Version: 100}, Ticket{ID: 1}); !res.Status.Valid() {
			t.Errorf("status %d", res.Status)
		}
	})
}
