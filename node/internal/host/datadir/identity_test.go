package datadir

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/membership"
)

func mustOpen(t *testing.T, dir string) Identity {
	t.Helper()
	id, err := OpenIdentity(dir)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

type fakeMembership struct {
	runs   time.Duration
	err    error
	copies chan uint64
	boot   uint64
}

func (f *fakeMembership) Run(context.Context) error { time.Sleep(f.runs); return f.err }
func (f *fakeMembership) SetBoot(boot uint64)       { f.boot = boot }
func (f *fakeMembership) Copies() <-chan uint64     { return f.copies }

func TestBootCount(t *testing.T) {
	for _, c := range []struct {
		name                       string
		runs                       time.Duration
		err                        error
		copied, announced, restart uint64
	}{
		{"grows while running", 5 * bootInterval / 2, nil, 0, 3, 4},
		{"overtakes a copy", time.Second, nil, 7, 8, 9},
		{"rejected start is not counted", time.Second, membership.ErrDirectory, 0, 0, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			m := &fakeMembership{runs: c.runs, err: c.err, copies: make(chan uint64, 1)}
			if c.copied > 0 {
				m.copies <- c.copied
			}
			id := mustOpen(t, dir)
			err := id.RunMembership(t.Context(), m, slog.New(slog.DiscardHandler))
			next := mustOpen(t, dir)
			if !errors.Is(err, c.err) || m.boot != c.announced || next.Boot != c.restart || next.Node != id.Node {
				t.Errorf("%s: announced %d, restarted as %+v, %v", c.name, m.boot, next, err)
			}
		})
	}
}

// restart returns the identity of a start that runs for some hours, and that a peer may admit.
func restart(t *testing.T, dir string, hours time.Duration, admitted bool) (id Identity) {
	synctest.Test(t, func(t *testing.T) {
		if id = mustOpen(t, dir); admitted {
			id.NoteAdmitted()
		}
		m := &fakeMembership{runs: hours*bootInterval + time.Second}
		if err := id.RunMembership(t.Context(), m, slog.New(slog.DiscardHandler)); err != nil {
			t.Fatal(err)
		}
	})
	return id
}

func TestOnlyAnAdmittedCountIsUsedUp(t *testing.T) {
	dir := t.TempDir()
	restart(t, dir, 0, true)
	first, second, third := restart(t, dir, 0, false), restart(t, dir, 5, false), restart(t, dir, 2, true)
	if first.Boot != 2 || second.Boot != 2 || third.Boot != 2 || second.Process == third.Process {
		t.Errorf("the starts are %+v, %+v and %+v", first, second, third)
	}
	next := restart(t, dir, 0, false)
	if next.Boot != 6 || !third.Repeats(first.Process) || first.Repeats(third.Process) || next.Repeats(third.Process) {
		t.Errorf("%+v follows %+v and %+v", next, first, third)
	}
}

func TestSingleNodeCountsEachStart(t *testing.T) {
	dir := t.TempDir()
	founded := &ring.Founding{Nodes: []ring.Node{{ID: mustOpen(t, dir).Node}}}
	if err := FoundingStore(dir).Save(membership.FoundingState{Founded: founded}); err != nil {
		t.Fatal(err)
	}
	restart(t, dir, 1, false)
	if id := mustOpen(t, dir); id.Boot != 4 {
		t.Errorf("the boot count is %d, want 4", id.Boot)
	}
	if err := StartsFile(dir).Save([]byte("it may have known peers")); err != nil {
		t.Fatal(err)
	}
	if a, b := mustOpen(t, dir), mustOpen(t, dir); a.Boot != 5 || b.Boot != 5 {
		t.Errorf("the boot counts are %d and %d, want 5", a.Boot, b.Boot)
	}
}
