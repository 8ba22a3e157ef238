package replica

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

var incoming = ring.Configuration{Epoch: 2, Members: []ring.NodeID{"other"}, Next: []ring.NodeID{self}}

func valueOf(key []byte, size int) []byte {
	rec := record.Record{Ballot: ballot(3), Kind: record.Value, Version: 1, CAS: 1, Value: bytes.Repeat([]byte("v"), size)}
	return record.Append(nil, key, &rec)
}

// receiving returns a new member of a partition whose keys are never in memory.
func receiving(t *testing.T) *rig {
	r := newRig(t, newDisk())
	r.disk.cold = true
	r.ask(message.Request{Kind: message.Configure, Configuration: incoming})
	synctest.Wait()
	return r
}

func TestIncomingRecordsAreNotLookedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := receiving(t)
		const records = 5000
		for i := range records {
			k, a := fmt.Appendf(nil, "key%d", i), &asked{}
			q := message.Request{Kind: message.Accept, Epoch: 2, Hash: ring.Hash(k), Key: k, Record: valueOf(k, 10)}
			r.Learn(&message.Call{Request: q, Completion: a})
		}
		if held, reads := len(r.disk.records), r.Counters().DiskReads.Load(); held != records || reads > 5 {
			t.Errorf("%d of %d records stored, with %d disk reads", held, records, reads)
		}
		r.MarkPulled(0, 2, record.Ballot{}, func(error) {})
		if n := r.transfers.filters.Load(); n != 0 {
			t.Errorf("%d filters remain after the pull", n)
		}
	})
}

func TestTransferKeepsANewerWriteThatLeftMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := receiving(t)
		newer := encoded(ballotIn(2, 9), "newer")
		r.ask(message.Request{Kind: message.Accept, Epoch: 2, Record: newer})
		r.want("learn", r.learn(ballot(5), "older", 2), message.OK, record.Ballot{}, nil)
		r.want("read", r.ask(message.Request{Kind: message.Read, Epoch: 2}), message.OK, ballotIn(2, 9), newer)
	})
}

func TestPagesAreBoundedInBytes(t *testing.T) {
	for size, c := range map[int]struct{ records, pages int }{100: {5000, 3}, 10_000: {100, 4}, 1_000_000: {3, 4}} {
		r := newRig(t, newDisk())
		for i := range c.records {
			k := fmt.Appendf(nil, "key%04d", i)
			r.disk.records[string(k)] = valueOf(k, size)
		}
		r.configure(joint)
		got, pages := []string{""}, 0
		for more := true; more; pages++ {
			a := r.transfer(2, got[len(got)-1])
			r.settle()
			var keys []string
			if keys, more = keysOf(t, a.Reply.Items); len(keys) > 1 && len(a.Reply.Items) > message.BulkPageBytes {
				t.Errorf("values of %d bytes: a page of %d", size, len(a.Reply.Items))
			}
			got = append(got, keys...)
		}
		if len(got)-1 != c.records || !slices.IsSorted(got) || pages > c.pages {
			t.Errorf("values of %d bytes: %d records in %d pages, want %+v", size, len(got)-1, pages, c)
		}
	}
}

// A source skips its sync only if no write of the old epoch is on its way to the disk.
func TestSourceSyncsOnlyForPendingWrites(t *testing.T) {
	for _, pending := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, newDisk())
			r.sumsOfNothing(0)
			r.disk.hold = pending
			r.accept(ballot(3), record.Ballot{}, "v")
			r.table.conf = joint
			r.parts[0].serves.Store(0)
			a := r.transfer(2, "")
			synctest.Wait()
			if synced := slices.Contains(stagedNames(r.disk), "settled"); synced != pending || (a.answers == 0) != pending {
				t.Errorf("pending=%v: synced=%v, %d answers", pending, synced, a.answers)
			}
			r.disk.release(nil)
			synctest.Wait()
			if keys, _ := keysOf(t, a.Reply.Items); len(keys) != 1 {
				t.Errorf("pending=%v: the page has %q", pending, keys)
			}
		})
	}
}

func TestPulledRequestWaitsForThePull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := receiving(t)
		ask := func() *asked {
			a := r.ask(message.Request{Kind: message.Pulled, Epoch: 2, Digest: true, Timeout: time.Minute})
			synctest.Wait()
			return a
		}
		first, second := ask(), ask()
		if second.Reply.Status != message.Busy {
			t.Errorf("while the first is held, the second is %s", second.Reply.Status)
		}
		time.Sleep(maxPulledWait)
		if synctest.Wait(); first.Reply.Status != message.Busy {
			t.Errorf("after the longest wait: %s", first.Reply.Status)
		}
		third := ask()
		r.MarkPulled(0, 2, record.Ballot{}, func(error) {})
		if synctest.Wait(); third.answers != 1 || third.Reply.Status != message.OK {
			t.Errorf("after the pull: %d answers, %s", third.answers, third.Reply.Status)
		}
	})
}
