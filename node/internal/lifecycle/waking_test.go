package lifecycle

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
)

// waking is a node that has just started, and what can happen to it.
type waking struct {
	*Machine
	open    func()
	missing atomic.Int32
	blocked atomic.Bool
	// peersLate is true while the links are up, but the peers do not vote yet.
	peersLate atomic.Bool
}

func TestRequestsAreHeldWhileTheNodeWakes(t *testing.T) {
	const later = 3 * time.Second
	nothing := func(*waking) {}
	for _, c := range []struct {
		name        string
		first, then func(*waking) // before the request, and later
		held        time.Duration
		awake       bool
	}{
		{"the data path opens", nothing, func(w *waking) { w.open() }, later, true},
		{"nothing happens", nothing, nothing, maxHold, false},
		{"it is awake", func(w *waking) { w.open() }, nothing, 0, true},
		{"its links come up", func(w *waking) { w.missing.Store(64); w.open() },
			func(w *waking) { w.missing.Store(0) }, later, true},
		{"its peers open later", func(w *waking) { w.peersLate.Store(true); w.open() },
			func(w *waking) { w.peersLate.Store(false) }, later, true},
		{"a quorum stays away", func(w *waking) { w.missing.Store(1); w.open() }, nothing, quorumGrace, true},
		{"its disk resumes", func(w *waking) { w.SetSeal(console.SealOpen, true); w.open() },
			func(w *waking) { w.SetSeal(console.SealOpen, false) }, later, true},
		{"it waits for an operator", func(w *waking) { w.blocked.Store(true) }, nothing, 0, false},
		{"it turns out to need one", nothing, func(w *waking) { w.blocked.Store(true) }, later, false},
		{"its load fails", nothing, func(w *waking) { w.SetLoading("cannot load snapshot s") }, later, false},
		{"it is stopped", nothing, func(w *waking) { w.SetStopping("exiting") }, later, false},
		{"it is sealed", func(w *waking) { w.SetSeal(console.SealEnded, false) }, nothing, 0, false},
		{"its load is retried", func(w *waking) {
			w.SetLoading("cannot load snapshot s")
			synctest.Wait()
			w.SetLoading("is loading snapshot s")
		}, func(w *waking) { w.open() }, later, true},
		{"it hibernates after it has served", func(w *waking) {
			w.open()
			synctest.Wait()
			w.SetSeal(console.SealOpen, true)
		}, nothing, 0, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, w := &fake{}, &waking{}
				f.missing = func() int { return int(w.missing.Load()) }
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				w.Machine = f.machine(nil)
				w.o.Blocked = w.blocked.Load
				w.open = func() {
					f.open(w.Machine)
					go w.AwaitQuorums(ctx, func() bool { return true }, func(context.Context) int {
						if w.peersLate.Load() {
							return 0
						}
						return 64
					})
				}
				go func() { _ = w.Run(ctx) }() // it returns nil
				c.first(w)
				synctest.Wait()
				defer time.AfterFunc(later, func() { c.then(w) }).Stop()
				began := time.Now()
				waited, awake := w.AwaitStart(ctx)
				held := time.Since(began)
				if held < c.held || held > c.held+holdPoll || waited != (c.held > 0) || awake != c.awake {
					t.Errorf("held for %s (%t), awake %t; want %s and %t", held, waited, awake, c.held, c.awake)
				}
			})
		})
	}
}
