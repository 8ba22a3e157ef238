package continuous

import (
	"fmt"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

var someBallot = record.Ballot{Epoch: 1, Stamp: 1}

func countEntries(t *testing.T, entries []byte) (n int) {
	for ; len(entries) > 0; n++ {
		var ok bool
		if _, _, entries, ok = nextEntry(entries); !ok {
			t.Fatal("a page ends inside an entry")
		}
	}
	return n
}

func TestJournalIsBounded(t *testing.T) {
	const limit = 64 << 10
	j := NewJournal(4, limit)
	var first [4]pageHead
	for p := range first {
		first[p], _ = j.read(ring.Partition(p), 0, pageBytes, time.Now())
	}
	for i := range 100_000 {
		if j.Record(ring.Partition(i%4), fmt.Append(nil, "key", i), someBallot); j.used.Load() > limit {
			t.Fatalf("the journal has %d bytes", j.used.Load())
		}
	}
	j.release(receipt{Recording: first[0].Recording, Whole: true})
	if head, entries := j.read(0, 0, pageBytes, time.Now()); head.Recording == first[0].Recording || head.Whole ||
		len(entries) > 0 || j.overflows.Load() != 4 || j.used.Load() != 0 {
		t.Errorf("after an overflow: %+v, %d bytes in use", head, j.used.Load())
	}
}

func TestJournalKeepsEntriesUntilReleased(t *testing.T) {
	j := NewJournal(1, JournalBytes)
	j.read(0, 0, pageBytes, time.Now())
	for i := range 1000 {
		j.Record(0, fmt.Append(nil, "key", i), someBallot)
	}
	head, total := pageHead{More: true}, 0
	for head.More {
		var entries []byte
		head, entries = j.read(0, head.End, 100, time.Now())
		total += countEntries(t, entries)
	}
	j.Record(0, []byte("after the poll"), someBallot)
	j.release(receipt{Recording: head.Recording + 2, End: head.End})
	if _, entries := j.read(0, 0, pageBytes, time.Now()); total != 1000 || countEntries(t, entries) != 1001 {
		t.Errorf("%d entries in pages, %d after a receipt for another recording", total, countEntries(t, entries))
	}
	for range 2 { // receipts may be repeated
		j.release(receipt{Recording: head.Recording, End: head.End})
	}
	if _, entries := j.read(0, 0, pageBytes, time.Now()); countEntries(t, entries) != 1 {
		t.Errorf("%d entries are left", countEntries(t, entries))
	}
}

func TestRecordDoesNotAllocate(t *testing.T) {
	j, key := NewJournal(1, JournalBytes), []byte("key")
	j.read(0, 0, pageBytes, time.Now())
	if n := testing.AllocsPerRun(1000, func() { j.Record(0, key, someBallot) }); n > 0 {
		t.Errorf("%v allocations per write", n)
	}
}

func TestMalformedRequestsAreRefused(t *testing.T) {
	l := New(Options{Partitions: 2, Journal: NewJournal(2, JournalBytes)})
	for name, q := range map[string]message.Request{
		"no operation":            {},
		"unknown operation":       {Items: []byte{99}},
		"short query":             {Items: []byte{opPoll, 1}},
		"query of no partition":   {Items: encode([]byte{opPoll}, query{Partition: 2})},
		"short receipt":           {Items: []byte{opConfirm, 1}},
		"receipt of no partition": {Items: encode([]byte{opConfirm}, receipt{Partition: 2})},
		"short discard":           {Items: []byte{opDiscard, 1}},
		"discard of no partition": {Items: encode([]byte{opDiscard}, recording{Partition: 2})},
		"short scan":              {Items: []byte{opScan, 1}},
		"scan of no partition":    {Partition: 2, Items: encode([]byte{opScan}, int64(1))},
	} {
		for _, to := range []*Log{l, nil} {
			if status := replicas.Ask(t.Context(), replicas.Handler(to.Serve), q).Status; status != message.Invalid {
				t.Errorf("%s: %s", name, status)
			}
		}
	}
}
