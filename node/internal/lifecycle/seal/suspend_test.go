package seal

import (
	"errors"
	"fmt"
	"testing"

	"kai/node/console"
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
	request(t, s, console.SealQuiet, "hibernating")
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

// Releases up to 0.3.0 scan for suspensionFormat, and refuse any other text.
func TestEarlierReleasesRefuseALockedSuspension(t *testing.T) {
	m := &machine{}
	s := m.boot(t)
	s.cluster.Load().Locks = true
	if err := s.Suspend(t.Context(), 2, 0); err != nil {
		t.Fatal(err)
	}
	if _, err := fmt.Sscanf(string(m.stored), suspensionFormat, new(uint32)); err == nil {
		t.Errorf("an earlier release can read %q", m.stored)
	}
	s = m.boot(t)
	if number, durable := s.Suspended(); number != 2 || !durable || !s.Locked() {
		t.Errorf("after a restart: suspended for %d, durable %t, locked %t", number, durable, s.Locked())
	}
	if err := s.Resume(t.Context(), 2); err != nil || s.Locked() || len(m.stored) > 0 {
		t.Errorf("%q is stored after the resume: %v", m.stored, err)
	}
}
