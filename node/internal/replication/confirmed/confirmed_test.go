package confirmed

import (
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const hash = 7 // its leaf has the same number

func ballot(stamp record.Stamp) record.Ballot { return record.Ballot{Epoch: 1, Stamp: stamp} }

// caughtUp returns a table whose only partition has confirmed the leaf of hash in epoch 1.
func caughtUp() *Table {
	table := New(1)
	table.Renew(0, 1, clock.Now())
	table.Contact(0, 1, clock.Now()).Confirm(hash)
	time.Sleep(time.Millisecond)
	return table
}

func covers(table *Table, epoch uint32, b record.Ballot) bool {
	return table.Contact(0, epoch, clock.Now()).Covers(hash, b, clock.Now())
}

func TestEveryGapEndsWhatWasConfirmed(t *testing.T) {
	for name, gap := range map[string]func(*Table){
		"drop":          func(table *Table) { table.Drop(0) },
		"drop all":      (*Table).DropAll,
		"no renewal":    func(*Table) { time.Sleep(Life) },
		"another epoch": func(table *Table) { table.Renew(0, 2, clock.Now()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				table := caughtUp()
				before := table.Contact(0, 1, clock.Now())
				if table.Renew(0, 1, clock.Now()); !covers(table, 1, record.Ballot{}) {
					t.Fatal("a renewal ends what was confirmed")
				}
				if gap(table); covers(table, 1, record.Ballot{}) {
					t.Error("a miss is covered during the gap")
				}
				table.Renew(0, 1, clock.Now())
				before.Confirm(hash) // a comparison that began before the gap
				time.Sleep(time.Millisecond)
				if covers(table, 1, record.Ballot{}) || covers(table, 1, ballot(5)) {
					t.Error("a record is covered after the gap")
				}
			})
		})
	}
}

func TestDoubtSparesOlderRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := caughtUp()
		table.Doubt(0, hash, ballot(10))
		table.Doubt(0, hash, ballot(20))
		for stamp, want := range map[record.Stamp]bool{0: true, 9: true, 10: false, 20: false} {
			if got := covers(table, 1, ballot(stamp)); got != want {
				t.Errorf("the record of stamp %d is covered: %v, want %v", stamp, got, want)
			}
		}
	})
}

// The read may have found a doubted record that was replaced before the confirmation.
func TestConfirmationSkipsReadsUnderWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := caughtUp()
		table.Doubt(0, hash, ballot(10))
		began, contact := clock.Now(), table.Contact(0, 1, clock.Now())
		time.Sleep(time.Millisecond)
		if contact.Confirm(hash); contact.Covers(hash, ballot(10), began) {
			t.Error("a later confirmation covers the read")
		}
	})
}

func TestOneDoubtEndsAllConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := caughtUp()
		contact := table.Contact(0, 1, clock.Now())
		for leaf := range message.Leaves {
			if contact.AllConfirmed() {
				t.Fatalf("all leaves count as confirmed before leaf %d is", leaf)
			}
			contact.Confirm(leaf) // for the second time, in the case of hash
		}
		for range 2 {
			if !contact.AllConfirmed() {
				t.Fatal("a leaf counts as unconfirmed after its confirmation")
			}
			table.Doubt(0, hash, ballot(10))
			table.Doubt(0, hash, ballot(20))
			time.Sleep(time.Millisecond)
			if contact.AllConfirmed() || covers(table, 1, ballot(10)) {
				t.Fatal("a record in doubt counts as confirmed")
			}
			contact.Confirm(hash)
		}
	})
}
