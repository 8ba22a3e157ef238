package keyspace

import (
	"context"
	"fmt"
	"testing"
	"time"

	"kai/node/internal/wire/message"
	"kai/node/record"
)

func mustFlush(t *testing.T, k *Keyspace, delay time.Duration) {
	t.Helper()
	if err := k.FlushAll(t.Context(), delay); err != nil {
		t.Fatal(err)
	}
}

func TestLaterFlushReplacesDelayedFlush(t *testing.T) {
	for _, otherNode := range []bool{false, true} {
		for _, delay := range []time.Duration{0, time.Minute, 2 * time.Hour} {
			withFake(t, func(t *testing.T, f *fake) {
				go f.a.Run(t.Context())
				go f.b.Run(t.Context())
				later := f.a
				if otherNode {
					later = f.b
				}
				f.set("k")
				mustFlush(t, f.a, time.Hour)
				mustFlush(t, later, delay)
				expect := func(after time.Duration, want string) {
					t.Helper()
					if time.Sleep(after); f.get("k") != want {
						t.Errorf("other node %v, delay %s: got %q, want %q", otherNode, delay, f.get("k"), want)
					}
				}
				if delay > 0 {
					expect(delay-time.Second, "new")
				}
				expect(2*time.Second, "")
				f.set("k")
				expect(24*time.Hour, "new")
			})
		}
	}
}

func TestDelayedFlushEndsWithRun(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		f.set("k")
		mustFlush(t, f.a, time.Hour)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := f.a.Run(ctx)
		if time.Sleep(2 * time.Hour); err != nil || f.get("k") == "" {
			t.Errorf("the flush outlived Run, which returned %v", err)
		}
	})
}

// Each member needs more than flushTries requests for its scan, and the second one finds only tombstones.
func TestFlushResumesSlowScans(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		for i := range 1000 {
			f.set(fmt.Sprint(i))
		}
		f.scanDelay = 100 * time.Millisecond
		mustFlush(t, f.a, 0)
		for key, r := range f.copyRecords() {
			if (r.Kind == record.Value) != record.Internal([]byte(key)) {
				t.Fatalf("key %q has kind %d", key, r.Kind)
			}
		}
	})
}

func TestFlushByMembersOnly(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		f.set("k")
		for _, request := range []message.Request{{Epoch: 2}, {Epoch: 1, Partition: 1}} {
			request.Kind = message.Flush
			if status := send(f.a, request); status != message.NotReplica || f.get("k") == "" {
				t.Errorf("epoch %d, partition %d: %s", request.Epoch, request.Partition, status)
			}
		}
		f.replyFromB(message.Unreachable)
		if f.a.FlushAll(t.Context(), 0) == nil {
			t.Error("flush_all succeeded without a read quorum")
		}
	})
}

func TestFlushWaitsForDisconnectedMember(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		f.replyFromB(message.TimedOut)
		began := time.Now()
		if ok := f.a.flushMember(t.Context(), f.a.cluster.Load(), "b", 0, 1); ok || time.Since(began) < inFlightLimit {
			t.Errorf("returned %v after %s, while the member may still delete", ok, time.Since(began))
		}
	})
}

func TestFlushWaitsForDeletionsInFlight(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		f.set("k")
		f.loseFirstReply()
		if status := send(f.a, message.Request{Kind: message.Flush, Epoch: 1}); status != message.TimedOut {
			t.Errorf("got %s, although a deletion may still be applied", status)
		}
	})
}

func TestDeletionsAreBatchedByKeysAndBytes(t *testing.T) {
	var d deletions
	for _, size := range append([]int{2 << 20, 600_000, 400_000, 100_000}, make([]int, flushBatch)...) {
		d.add(record.Bury, []byte("k"), size)
	}
	var lengths []int
	for _, batch := range d.batches {
		lengths = append(lengths, len(batch))
	}
	if got, want := fmt.Sprint(lengths), fmt.Sprint([]int{1, 2, flushBatch, 1}); got != want {
		t.Errorf("batches of %s keys, want %s", got, want)
	}
}
