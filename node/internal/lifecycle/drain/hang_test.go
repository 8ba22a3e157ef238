package drain

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/storage/store"
	"kai/node/internal/test/memstore"
	"kai/node/internal/test/storagetest"
)

// A disk that responds again ends only the drain that its hang began.
func TestHungDiskDrainsUntilItResponds(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(*fakeNode) error
		stays     bool
	}{
		"nothing else": {func(*fakeNode) error { return nil }, false},
		"kai drain":    {func(n *fakeNode) error { return n.SetDrain(true, false) }, true},
		"a failure":    {func(n *fakeNode) error { n.failed.Store(true); return nil }, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var draining, hung atomic.Bool
			var waiting atomic.Int64
			tune := func(o *Options, _ *Cluster) {
				o.ReplaceAfter, o.Gossip = time.Minute, watchedGossip{o.Gossip, draining.Store}
			}
			n := newWorld(t, 4, tune).nodes[0]
			go n.WatchDisk(t.Context(), Disk{
				Waiting: func() time.Duration { return time.Duration(waiting.Load()) },
				Limit:   5 * time.Second, SetHung: hung.Store,
			})
			expect := func(wait time.Duration, wantHung, wantDraining bool) {
				waiting.Store(int64(wait))
				if time.Sleep(time.Second); hung.Load() != wantHung || draining.Load() != wantDraining {
					t.Errorf("%s, after %s: hung %t, draining %t", name, wait, hung.Load(), draining.Load())
				}
			}
			expect(time.Second, false, false)
			expect(59*time.Second, true, false)
			expect(time.Minute, true, true)
			if err := c.meanwhile(n); err != nil {
				t.Fatal(err)
			}
			expect(0, false, c.stays)
		})
	}
}

// A commit that spans a pause has waited long, and ends soon after it. The next beat may come sooner still.
func TestPausedProcessDoesNotDrain(t *testing.T) {
	for _, beforeBeat := range []time.Duration{time.Millisecond, 100 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			const pause, commit = 2 * time.Minute, 10 * time.Millisecond
			var drained, sawHang bool
			d := New(Options{
				ReplaceAfter: time.Minute,
				Gossip:       watchedGossip{set: func(draining bool) { drained = drained || draining }},
				Logger:       slog.New(slog.DiscardHandler),
			})
			var resumed time.Time
			waiting := func() time.Duration {
				if resumed.IsZero() {
					time.Sleep(pause)
					time.Sleep(beat.Until(d.o.Timing.Survey) - beforeBeat)
					resumed = time.Now()
				}
				if time.Since(resumed) < commit {
					return pause
				}
				return 0
			}
			ctx, cancel := context.WithTimeout(t.Context(), 2*pause)
			defer cancel()
			setHung := func(hung bool) { sawHang = sawHang || hung }
			d.WatchDisk(ctx, Disk{Waiting: waiting, Limit: store.DiskHangs, SetHung: setHung})
			if !sawHang || drained {
				t.Errorf("resumed %s before a beat: saw the wait %t, drained %t", beforeBeat, sawHang, drained)
			}
		})
	}
}

// A bulk load makes no commits, so only the probe shows that its disk hangs. The watch outlasts the load.
func TestDiskThatHangsDuringALoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var latency atomic.Int64
		log := slog.New(slog.DiscardHandler)
		slow := memstore.DiskOptions{SyncLatency: func() time.Duration { return time.Duration(latency.Load()) }}
		s, err := storagetest.Open(store.Options{Disk: memstore.NewDisk(slow), Table: memstore.NewTable(), Logger: log})
		if err != nil {
			t.Fatal(err)
		}
		var tasks sync.WaitGroup
		ctx, stop := context.WithCancel(t.Context())
		defer func() { stop(); tasks.Wait(); _ = s.Close() }()
		tasks.Go(func() { _ = s.Run(ctx) })

		var draining, hung atomic.Bool
		d := New(Options{ReplaceAfter: time.Minute, Gossip: watchedGossip{set: draining.Store}, Logger: log})
		waiting := func() time.Duration { return s.Stats().Waiting }
		disk := Disk{Waiting: waiting, Limit: store.DiskHangs, SetHung: hung.Store}
		loading, loaded := context.WithCancel(ctx)
		tasks.Go(func() { d.WatchDisk(loading, disk) })
		tasks.Go(func() { ProbeDisk(loading, s) })
		time.Sleep(10 * time.Second)
		latency.Store(int64(2 * time.Minute))
		if time.Sleep(90 * time.Second); !hung.Load() || !draining.Load() {
			t.Errorf("during the hang: hung %t, draining %t", hung.Load(), draining.Load())
		}
		loaded()
		latency.Store(0)
		time.Sleep(time.Minute)
		tasks.Go(func() { d.WatchDisk(ctx, disk) })
		if time.Sleep(time.Second); hung.Load() || draining.Load() {
			t.Errorf("after the hang: hung %t, draining %t", hung.Load(), draining.Load())
		}
	})
}

// watchedGossip reports each call of SetDraining.
type watchedGossip struct {
	Gossip
	set func(bool)
}

func (g watchedGossip) SetDraining(on bool) { g.set(on) }
