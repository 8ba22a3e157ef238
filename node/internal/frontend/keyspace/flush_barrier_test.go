package keyspace

import (
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/caller"
	"kai/node/internal/replication/session"
	"kai/node/record"
)

// startFlush returns once a has received a flush_all and cannot proceed without time passing.
func startFlush(t *testing.T, f *fake, delay time.Duration) (client session.Session, done <-chan error) {
	result := make(chan error, 1)
	go func() { result <- f.a.FlushAll(t.Context(), delay) }()
	synctest.Wait()
	return f.a.Open(session.Client{Caller: new(caller.Caller)}), result
}

func timed(s session.Session, kind record.OpKind, key string) time.Duration {
	began := time.Now()
	do(s, kind, key)
	return time.Since(began)
}

func TestWriteAfterUnansweredFlushSurvives(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		f.set("k")
		f.delay = 10 * time.Millisecond
		_, first := startFlush(t, f, 0)
		time.Sleep(15 * time.Millisecond)
		client, second := startFlush(t, f, 0)
		if took := timed(client, record.Get, "k"); took > 0 {
			t.Errorf("a read waited for %s", took)
		}
		if took := timed(client, record.Set, "k"); took > time.Second {
			t.Errorf("the write waited for %s, beyond the end of the flushes", took)
		}
		for _, done := range []<-chan error{first, second} {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		if f.get("k") == "" {
			t.Error("a flush removed a write that arrived after it")
		}
		if f.a.barrier.running.Load() != nil {
			t.Error("the barrier outlived the flushes")
		}
	})
}

func TestLongFlushDelaysWritesOnlyAtItsStart(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		f.set("k")
		f.delay = 2 * time.Second
		client, done := startFlush(t, f, 0)
		if took := timed(client, record.Set, "k"); took != 2*time.Second {
			t.Errorf("the first write waited for %s, want the request timeout", took)
		}
		if took := timed(client, record.Set, "k"); took > 0 || len(done) > 0 {
			t.Errorf("the second write waited for %s; flush finished: %v", took, len(done) > 0)
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestDelayedFlushDelaysNoWrite(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		f.delay = 10 * time.Millisecond
		client, done := startFlush(t, f, time.Hour)
		if took := timed(client, record.Set, "k"); took > 0 || len(done) > 0 {
			t.Errorf("the write waited for %s; flush finished: %v", took, len(done) > 0)
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestWriteDuringASlowAnnouncementSurvives(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		done := make(chan error, 1)
		go func() { done <- f.a.AnnouncedFlush(t.Context(), 0, func() { time.Sleep(time.Second) }) }()
		synctest.Wait()
		do(f.a.Open(session.Client{Caller: new(caller.Caller)}), record.Set, "k")
		if err := <-done; err != nil || f.get("k") == "" {
			t.Errorf("a flush removed a write that arrived after it, or failed: %v", err)
		}
	})
}
