// Package timekeeper keeps a wrong system clock away from a node's data. It derives two times from the system clocks of
// all nodes: the agreed time, which is what most of them show, and the cluster time, which never goes back. See
// DESIGN.md.
package timekeeper

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
)

const (
	// Bound is how far two clocks may differ and still agree. It is replica.MaxLead.
	Bound = 10 * time.Second
	// startWait bounds how long a starting node waits for its peers' clocks.
	startWait = 2 * time.Second
)

// Options configure a Keeper. The functions must be safe for concurrent use.
type Options struct {
	// System is the machine's wall clock.
	System func() time.Time
	// Floor returns a time that the cluster time is known to have reached, or the zero time.
	Floor func() time.Time
	// Witnesses returns the live peers whose clocks count. alone is true if the node is a quorum by itself.
	Witnesses func() (peers []ring.NodeID, alone bool)
	Queries   *query.Service
	Logger    *slog.Logger

	// The remaining fields are optional.

	// Tick is the time between two looks at the system clock, and Poll between two looks at the peers' clocks while
	// nothing is in doubt. The defaults are half a second and five seconds.
	Tick, Poll time.Duration
	// Delay is how long most clocks must have been ahead before the cluster time follows them. The default is 30 s.
	Delay time.Duration
	// MaxFollow is how far ahead of the agreed time a minority can move the cluster time. The default is a day.
	MaxFollow time.Duration
}

// Keeper is safe for concurrent use.
type Keeper struct {
	o       Options
	current atomic.Pointer[state]
	wake    chan struct{}
	checked chan struct{} // closed when state.checked is set
	mu      sync.Mutex    // held to replace current
}

// New returns a Keeper whose times advance at once. They follow the clocks only while Run runs.
func New(o Options) *Keeper {
	o.Tick, o.Poll = cmp.Or(o.Tick, 500*time.Millisecond), cmp.Or(o.Poll, 5*time.Second)
	o.Delay, o.MaxFollow = cmp.Or(o.Delay, 30*time.Second), cmp.Or(o.MaxFollow, 24*time.Hour)
	k := &Keeper{o: o, wake: make(chan struct{}, 1), checked: make(chan struct{})}
	k.current.Store(newState(clock.Now(), o.System(), o.Floor()))
	query.Handle(o.Queries, topic, k.answer)
	return k
}

// Now returns the agreed time. It decides what has expired or is due. It steps when most system clocks do.
func (k *Keeper) Now() time.Time {
	return time.Unix(0, int64(k.current.Load().agreedAt(clock.Now())))
}

// ClusterTime orders ballots, eras, snapshots and the log. It equals Now unless most system clocks have stepped.
func (k *Keeper) ClusterTime() time.Time {
	return time.Unix(0, int64(k.current.Load().clusterAt(clock.Now())))
}

// Earliest returns ClusterTime as the slowest clock among the recently polled peers shows it.
func (k *Keeper) Earliest() time.Time { return k.ClusterTime().Add(-k.current.Load().lag) }

// Checked reports whether the agreed time has had a majority since the node started.
func (k *Keeper) Checked() bool { return k.current.Load().checked }

// Stranded reports whether this node's cluster time is ahead and most peers have not followed it. Its replica then
// refuses their proposals.
func (k *Keeper) Stranded() bool { return k.current.Load().stranded }

// Problem says why the node is not ready because of a clock, or returns nothing.
func (k *Keeper) Problem() string {
	const fix = "; synchronize the clocks with NTP"
	switch s := k.current.Load(); {
	case s.stranded:
		return fmt.Sprintf("this node's timestamps are %s ahead because a clock was wrong, and the other nodes have "+
			"not followed; if this lasts, replace it with an empty node", (s.cluster - s.agreed).Round(time.Second))
	case s.wrong():
		return "this node's clock is " + describe(s.system-s.agreed) + " the cluster's" + fix
	case s.disputed:
		return "the clocks of this node and its peers differ, and no majority says which is right" + fix
	}
	return ""
}

func describe(offset time.Duration) string {
	if offset < 0 {
		return offset.Abs().Round(time.Second).String() + " behind"
	}
	return offset.Round(time.Second).String() + " ahead of"
}

// Wake makes Run look at the peers' clocks now.
func (k *Keeper) Wake() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// Await returns when the system clock has been compared with the peers', or after a short time if none answers. A
// founder then goes by its own clock. Any other new node has no cluster time until Checked, and must not propose.
func (k *Keeper) Await(ctx context.Context, founder bool) {
	k.Wake()
	select {
	case <-ctx.Done():
	case <-k.checked:
	case <-time.After(startWait):
	}
	k.update(func(s *state) { s.blank = s.blank && !founder })
}

// Run follows the clocks until ctx ends. It returns nil.
func (k *Keeper) Run(ctx context.Context) error {
	for due, tick := clock.Now(), beat.Next(k.o.Tick); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-k.wake:
			due = 0
		case <-tick:
			tick = beat.Next(k.o.Tick) // before the poll, so that a slow one is repeated at once
		}
		if s := k.update(func(*state) {}); s.inDoubt() || s.at >= due {
			due = s.at + k.o.Poll
			p := k.poll(ctx)
			k.update(func(s *state) { s.learn(p, k.o.Delay, k.o.MaxFollow) })
		}
	}
}

// update brings the state up to date, applies a change, and publishes the result.
func (k *Keeper) update(change func(*state)) *state {
	floor := k.o.Floor()
	k.mu.Lock()
	defer k.mu.Unlock()
	s := *k.current.Load()
	s.advance(clock.Now(), k.o.System())
	before := s
	change(&s)
	s.follow(sinceEpoch(floor))
	k.current.Store(&s)

	if s.checked && !before.checked {
		close(k.checked)
	}
	if step := s.agreed - before.agreed; step.Abs() > Bound {
		k.o.Logger.Warn("this node now uses the time that most nodes' clocks show",
			"step", step.Round(time.Second).String())
	}
	if s.ahead() && (!before.ahead() || !before.checked && s.checked) {
		k.o.Logger.Warn("the cluster time is ahead of the clocks, and runs at half speed until they have caught up; "+
			"kai backup restore --time refuses this period", "lead", (s.cluster - s.agreed).Round(time.Second).String())
	}
	return &s
}
