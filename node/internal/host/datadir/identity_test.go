package datadir

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/membership"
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
