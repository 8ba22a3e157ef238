package drain

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func noBucket(_ *Options, c *Cluster) { c.Snapshots = nil }

// notice is a termination notice with a deadline or a lifecycle hook.
func notice(deadline, hook time.Duration) func(*Options, *Cluster) {
	return func(o *Options, _ *Cluster) {
		var by, held time.Time
		if deadline > 0 {
			by = time.Now().Add(deadline)
		}
		if hook > 0 {
			held = time.Now().Add(hook)
		}
		o.Cloud = fakeCloud{by, held, true}
	}
}

type hungGate struct{ Gate }

func (hungGate) Freeze(context.Context, time.Duration) error {
	time.Sleep(time.Hour)
	return nil
}

func TestStop(t *testing.T) {
	const second, hook = time.Second, 5 * time.Minute
	bucketDown := func(w *world) { w.bucketDown.Store(true) }
	moveAfter := func(d time.Duration, members string) func(*world) {
		return func(w *world) { time.AfterFunc(d, func() { w.move(members) }) }
	}
	// Every case stops node a and checks its result. It must exit within three seconds after the given time.
	for name, tt := range map[string]struct {
		size              int
		tune              func(*Options, *Cluster)
		before            func(*world)
		with              string
		drained, snapshot bool
		err               error
		after             time.Duration
	}{
		"restart": {size: 3},
		"restart before a link is up": {size: 3, before: func(w *world) {
			w.node("b").failed.Store(true)
			time.AfterFunc(second/2, func() { w.node("b").failed.Store(false) })
		}},
		"restart before gossip knows of a peer's return": {size: 3, before: func(w *world) {
			w.node("b").down.Store(true)
			time.AfterFunc(3*second/2, func() { w.node("b").down.Store(false) })
		}},
		"shutdown delay": {size: 3, tune: func(o *Options, _ *Cluster) { o.ShutdownDelay = time.Minute }, after: time.Minute},
		"handover":       {size: 4, before: moveAfter(5*second, "bcd"), drained: true, after: 6 * second},
		"stuck handover": {size: 4, after: drainTimeout},
		"without a vote": {size: 1, before: func(w *world) { w.node("a").failed.Store(true) }},

		"single node":     {size: 1, snapshot: true},
		"all at once":     {size: 3, with: "bc", snapshot: true},
		"all of six":      {size: 6, with: "bcdef", snapshot: true},
		"second of three": {size: 3, before: func(w *world) { w.stop("b") }, snapshot: true, after: 4 * second},
		"last of three":   {size: 3, before: func(w *world) { w.stop("b"); w.stop("c") }},
		"peer without a vote": {size: 3, snapshot: true, after: 3 * second,
			before: func(w *world) { w.node("b").failed.Store(true) }},
		"delay beyond the timeout": {size: 3, with: "bc", snapshot: true, after: time.Minute,
			tune: func(o *Options, _ *Cluster) { o.ShutdownDelay = time.Minute }},
		"the only peer is briefly silent": {size: 3, snapshot: true, after: 6 * second, before: func(w *world) {
			w.node("b").down.Store(true)
			w.node("c").failed.Store(true)
			time.AfterFunc(5*second, func() { w.node("c").failed.Store(false) })
		}},
		"bucket recovers": {size: 1, snapshot: true, after: 3 * second, before: func(w *world) {
			bucketDown(w)
			time.AfterFunc(3*second, func() { w.bucketDown.Store(false) })
		}},

		"no bucket":   {size: 3, with: "bc", tune: noBucket, err: errNoBucket},
		"no timeout":  {size: 3, with: "bc", tune: func(o *Options, _ *Cluster) { o.Timeout = 0 }, err: errNoTimeout},
		"bucket down": {size: 3, with: "bc", before: bucketDown, err: errDeadline, after: drainTimeout},
		"hung disk": {size: 1, err: errDeadline, after: drainTimeout, tune: func(_ *Options, c *Cluster) {
			c.Gate = hungGate{c.Gate}
		}},
		"two peers crashed": {size: 3, err: errUnreadable,
			before: func(w *world) { w.node("b").down.Store(true); w.node("c").down.Store(true) }},
		"last of three after a peer was back during the snapshot": {size: 3, err: errUnreadable,
			before: func(w *world) {
				w.stop("b")
				time.AfterFunc(5*second/2, w.node("a").PeerUp)
				w.stop("c")
			}},
		"last of three after a peer was back": {size: 3, err: errUnreadable,
			before: func(w *world) { w.stop("b"); w.stop("c"); w.node("a").PeerUp() }},

		"a receiver crashes during the handover": {size: 4, after: drainTimeout, tune: noBucket, before: func(w *world) {
			time.AfterFunc(second, func() { w.node("d").down.Store(true) })
			shrinksAt := func(d time.Duration, want bool) {
				time.AfterFunc(d, func() {
					if got := w.node("a").Shrinks(); got != want {
						w.t.Errorf("shrinks after %v: %v", d, got)
					}
				})
			}
			shrinksAt(drainTimeout/3, false)
			shrinksAt(drainTimeout-second, true)
		}},
		"brief suspicion is no reason to shrink": {size: 4, after: drainTimeout,
			tune: noBucket, before: func(w *world) {
				time.AfterFunc(20*second, func() { w.node("d").down.Store(true) })
				time.AfterFunc(20*second+second/2, func() { w.node("d").down.Store(false) })
				time.AfterFunc(25*second, func() {
					if w.node("a").Shrinks() {
						w.t.Error("the node shrinks the cluster")
					}
				})
			}},
		"hook, quorum safe": {size: 6, tune: notice(0, hook), after: drainTimeout},
		"hook, slow handover": {size: 6, with: "b", tune: notice(0, hook), before: moveAfter(2*time.Minute, "cde"),
			drained: true, after: 2 * time.Minute},
		"hook runs out":       {size: 6, with: "b", tune: notice(0, hook), snapshot: true, after: hook - 15*second},
		"hook, scale to zero": {size: 3, with: "bc", tune: notice(0, hook), snapshot: true, after: drainTimeout / 2},
		"hook, no bucket": {size: 3, with: "bc", err: errNoBucket, after: hook - 5*second,
			tune: func(o *Options, c *Cluster) { notice(0, hook)(o, c); noBucket(o, c) }},
		"hook, bucket down": {size: 1, tune: notice(0, hook), before: bucketDown, err: errDeadline, after: hook - 5*second},
		"hook, then a signal": {size: 6, tune: notice(0, hook), snapshot: true, after: 84 * second,
			before: func(w *world) {
				w.node("b").down.Store(true)
				time.AfterFunc(time.Minute, func() { close(w.node("a").signal) })
			}},
		"deadline beats the hook": {size: 6, with: "b", tune: notice(20*second, hook), snapshot: true, after: 10 * second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, tt.size, tt.tune)
				if tt.before != nil {
					tt.before(w)
				}
				w.stop("a" + tt.with)
				time.Sleep(2 * time.Hour) // for the hung disk
				a := w.node("a")
				r, log := a.result, a.log.String()
				if r.Drained != tt.drained || (r.Snapshot != "") != tt.snapshot || !errors.Is(r.Err, tt.err) {
					t.Errorf("result %+v", r)
				}
				if a.took < tt.after || a.took > tt.after+3*second {
					t.Errorf("stopped after %v, want %v", a.took, tt.after)
				}
				if tt.err == nil && a.frozen.Load() != tt.snapshot {
					t.Errorf("frozen: %v", a.frozen.Load())
				}
				missing := "writes since 1999-01-02T03:04:05Z"
				if errors.Is(tt.err, errNoBucket) {
					missing = "all writes"
				}
				failed := tt.err != nil
				if strings.Contains(log, "level=ERROR") != failed || strings.Contains(log, missing) != failed {
					t.Error("the log does not match the result")
				}
				if t.Failed() {
					t.Log(log)
				}
			})
		})
	}
}

// Every stop of a single node ends its quorum, and without a bucket nothing has failed.
func TestSingleNodeWithoutABucketOnlyWarns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, noBucket)
		w.stop("a")
		log := w.node("a").log.String()
		warned := strings.Contains(log, `level=WARN msg="stopping without a final snapshot`)
		if !warned || strings.Contains(log, "level=ERROR") {
			t.Error(log)
		}
	})
}

func TestNodesShareOneFinalSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3, nil)
		w.stop("abc")
		for _, n := range w.nodes {
			if want := w.node("a").result.Snapshot; n.result.Snapshot != want || !strings.HasPrefix(want, "final-") {
				t.Errorf("snapshots %q and %q", n.result.Snapshot, want)
			}
		}
	})
}

func TestUnthrottledOnlyForAQuorumUnderAHardDeadline(t *testing.T) {
	for _, tt := range []struct {
		stop string
		tune func(*Options, *Cluster)
		want bool
	}{{"ab", nil, true}, {"ab", notice(time.Minute, 0), true}, {"a", nil, false}, {"ab", notice(0, time.Minute), false}} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 6, tt.tune)
			expect := func(want bool) {
				for _, n := range w.nodes {
					if n.Unthrottled(0) != want || n.Unthrottled(1) {
						t.Errorf("stop of %s: node %s, want unthrottled %v", tt.stop, n.o.Self, want)
					}
				}
			}
			time.AfterFunc(10*time.Second, func() { expect(tt.want) })
			w.stop(tt.stop)
			time.Sleep(time.Minute)
			expect(false)
		})
	}
}

func TestSetDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3, nil)
		a := w.node("a")
		if err := a.SetDrain(true, false); err == nil || !strings.Contains(err.Error(), "--shrink") || a.Draining() {
			t.Errorf("with too few nodes: %v", err)
		}
		if err := a.SetDrain(true, true); err != nil || !a.Draining() || !a.Shrinks() || !a.Drain().Asked {
			t.Errorf("with shrink: %v, state %s", err, a.State())
		}
		if err := a.SetDrain(false, false); err != nil || a.State() != Running || a.Shrinks() || a.Draining() {
			t.Errorf("undo: %v, state %s", err, a.State())
		}
		w.stop("a")
		if err := a.SetDrain(true, true); err == nil {
			t.Error("a stopped node accepted a drain")
		}
	})
}

// A node whose disk fails while it is drained stays drained.
func TestNoUndoWithoutAVote(t *testing.T) {
	a := newWorld(t, 4, nil).node("a")
	if err := a.SetDrain(true, false); err != nil {
		t.Fatal(err)
	}
	a.failed.Store(true)
	if err := a.SetDrain(false, false); err == nil || !a.Draining() {
		t.Errorf("undo on a node without a vote: %v", err)
	}
}

func TestStopBeforeBootstrap(t *testing.T) {
	n := new(fakeNode)
	d := New(Options{Node: n, Clients: n, Cloud: fakeCloud{}, Timeout: time.Hour})
	if r := d.Stop(t.Context(), nil); r != (Result{}) || d.State() != Stopped {
		t.Errorf("result %+v, state %s", r, d.State())
	}
}
