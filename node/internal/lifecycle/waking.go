package lifecycle

import (
	"context"
	"sync/atomic"
	"time"

	"kai/node/internal/base/beat"
)

const (
	// maxHold bounds the wait of one request for a waking node.
	maxHold = 30 * time.Second
	// quorumGrace is how long a node that has its data holds requests while its peers start.
	quorumGrace = 5 * time.Second
	quorumPoll  = 25 * time.Millisecond
	// latePoll replaces quorumPoll once requests are no longer held.
	latePoll = 250 * time.Millisecond
)

// hold is what a request waits for. It is replaced, never modified.
type hold struct {
	// released is nil while requests are not held.
	released chan struct{}
	// awake is final: the node holds no request again.
	awake bool
}

// AwaitStart holds a request while the node bootstraps or resumes, for at most maxHold. It does not hold one while the
// node waits for an operator. The request is tried in any case, and so gets the error that fits the node's state.
func (m *Machine) AwaitStart(ctx context.Context) (waited, awake bool) {
	h := m.hold.Load()
	if h.released == nil {
		return false, h.awake
	}
	select {
	case <-h.released:
	case <-ctx.Done():
	case <-time.After(maxHold):
	}
	return true, m.hold.Load().awake
}

// Holding reports whether AwaitStart would hold a request now.
func (m *Machine) Holding() bool { return m.hold.Load().released != nil }

// AwaitQuorums polls serving, the number of partitions whose quorums would answer a request. A link that is up proves
// too little: the peer may open its data path later than this node, or hibernate. Requests are held, for a while, until
// the clock is checked and all partitions serve. A restarted node is not ready until half of them do. Call it after
// Attach.
func (m *Machine) AwaitQuorums(ctx context.Context, clockChecked func() bool, serving func(context.Context) int) {
	all := m.cluster.Load().Partitions
	confirm := func(fact *atomic.Bool, holds bool) bool {
		if holds && !fact.Swap(true) {
			m.report(func(*Facts) {}) // wakes Run
		}
		return fact.Load()
	}
	for {
		n := serving(ctx)
		peersServe := confirm(&m.peersServe, all-n <= all/2)
		interval := quorumPoll
		if confirm(&m.connected, n == all && clockChecked() || m.hold.Load().awake) {
			if peersServe {
				return
			}
			interval = latePoll
		}
		if !beat.Sleep(ctx, interval) {
			return
		}
	}
}

// waker decides whether requests are held. It belongs to Run.
type waker struct {
	*Machine
	// opened is since when the data path has been open and the replica not suspended, or zero.
	opened time.Time
}

// update publishes what follows from s, and reports whether requests are held.
func (w *waker) update(s Status) (holding bool) {
	before := w.hold.Load()
	if before.awake {
		return false
	}
	hasData := s.Open && !s.Suspended
	if !hasData {
		w.opened = time.Time{}
	} else if w.opened.IsZero() {
		w.opened = time.Now()
	}
	holding = !w.waitsInVain(s) && (!hasData || w.connecting(s))
	switch {
	case holding && before.released == nil:
		w.hold.Store(&hold{released: make(chan struct{})})
	case !holding:
		w.hold.Store(&hold{awake: hasData})
		if before.released != nil {
			close(before.released)
		}
	}
	return holding
}

// waitsInVain reports whether the node will not serve soon, or not without an operator.
func (w *waker) waitsInVain(s Status) bool {
	state, _ := s.State()
	switch {
	case state == Sealed || s.Stop != "" || s.DiskFailure != nil || s.LossAdvice != "":
		return true
	case !s.Open && s.loadFails():
		return true
	}
	return w.o.Blocked != nil && w.o.Blocked()
}

// connecting reports whether a node that has its data may be about to reach its quorums.
func (w *waker) connecting(s Status) bool {
	return time.Since(w.opened) < quorumGrace && (s.NoQuorum > 0 || !w.connected.Load())
}
