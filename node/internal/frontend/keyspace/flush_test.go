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
		for _, delay := range []time.Duration{0, 10 * time.Second, 2 * time.Minute} {
			withFake(t, func(t *testing.T, f *fake) {
				go f.a.Run(t.Context())
				go f.b.Run(t.Context())
				later := f.a
				if otherNode {
					later = f.b
				}
				f.set("k")
				mustFlush(t, f.a, time.Minute)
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
				expect(5*time.Minute, "new")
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

func TestFlushNeedsAQuorum(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		f.set("k")
		f.replyFromB(message.Unreachable)
		if err := f.a.FlushAll(t.Context(), 0); err == nil || f.get("k") == "" {
			t.Errorf("flush_all without a quorum has returned %v, and left %q", err, f.get("k"))
		}
	})
}

// Below cluster version 3, the register held a pending flush without its era.
func TestPendingFlushOfAnEarlyVersionRuns(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		f.set("k")
		pending := record.Cutoff{Delay: time.Minute, Due: time.Now().Add(time.Minute)}
		write := record.Op{Kind: record.Set, Key: flushRegister, Value: pending.Encode()}
		f.Execute([]record.Op{write}, make([]record.Result, 1))
		go f.a.Run(t.Context())
		go f.b.Run(t.Context())
		if time.Sleep(time.Minute - time.Second); f.get("k") == "" {
			t.Error("the flush ran early")
		}
		if time.Sleep(cutoffMargin); f.get("k") != "" {
			t.Error("the flush did not run")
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
