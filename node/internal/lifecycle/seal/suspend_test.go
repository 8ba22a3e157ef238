package seal

import (
	"errors"
	"testing"

	"kai/node/internal/ops/api"
)

func TestSuspension(t *testing.T) {
	m, ctx := &machine{}, t.Context()
	s := m.boot(t)
	expect := func(err error, want uint32) {
		t.Helper()
		on := want != 0
		got, durable := s.Suspended()
		if err != nil || got != want || durable != on || s.o.Lifecycle.Closed() != on || m.sealed != on {
			t.Fatalf("suspended for %d (durable %t, closed %t), want %d: %v", got, durable, s.o.Lifecycle.Closed(), want, err)
		}
	}
	m.diskErr = errors.New("disk full")
	if err := s.Suspend(ctx, 2, 0); err == nil {
		t.Error("a suspension that was not stored succeeded")
	} else if _, durable := s.Suspended(); durable {
		t.Error("a suspension that was not stored counts as a promise")
	}
	m.diskErr = nil
	expect(s.Suspend(ctx, 2, 0), 2)
	s = m.boot(t)
	expect(s.Resume(ctx, 1), 2)
	expect(s.Suspend(ctx, 1, 0), 2)
	request(t, s, api.SealQuiet, "hibernating")
	expect(s.Resume(ctx, 2), 0)
	expect(s.Suspend(ctx, 2, 0), 0) // a late request
	s = m.boot(t)
	expect(nil, 0)

	expect(s.Suspend(ctx, 3, 0), 3)
	if err := errors.Join(s.End(ctx), s.Resume(ctx, 3)); err != nil || !s.Ended() || !s.o.Lifecycle.Closed() {
		t.Errorf("a node resumed after its generation ended: %v", err)
	}
	s = m.boot(t)
	expect(nil, 3)
}
