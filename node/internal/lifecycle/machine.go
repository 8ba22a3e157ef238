package lifecycle

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/storage/store"
)

// Membership is what gossip knows.
type Membership interface {
	View() *ring.View
	Founded() (ring.Founding, bool)
	// Trouble explains why the node finds no peers, if that is known.
	Trouble() string
}

// Store is the part of the store that readiness depends on.
type Store interface {
	cluster.Meta
	Stats() store.Stats
	Failure() error
	Amnesia() bool
}

// Topology is this node's place in the cluster. *topology.Topology implements it.
type Topology interface {
	HasSlot() bool
	Reachable() bool
	Lacking() string
	Receiving() bool
}

// Options lists what exists from start-up. No function may wait for the disk: operators ask most when it hangs.
// The state and the write gate need only Logger.
type Options struct {
	PeerAddr string
	// Expect is the number of nodes that bootstrap the cluster.
	Expect     int
	Membership Membership
	Store      Store
	Links      func() []console.Link
	// LossAdvice says how a cluster that seems to be lost comes back, or returns nothing. It may be nil.
	LossAdvice func() string
	// Recovering reports whether an unattended recovery is under way or awaited. It may be nil.
	Recovering func() bool
	// Blocked reports whether the node cannot join or resume its cluster until an operator acts. It may be nil.
	Blocked func() bool
	// ShutOut reports whether the node's own settings keep it from joining its peers. It may be nil.
	ShutOut func() bool
	// OnReady is called once, when the node first becomes ready. It may be nil.
	OnReady func()
	// OnTransition is called for each transition, in order. It may read the Machine, but must not block or report to
	// it. It may be nil.
	OnTransition func(Transition)
	Logger       *slog.Logger
}

// Cluster lists what exists once the data path is open.
type Cluster struct {
	Partitions int
	Topology   Topology
	Voting     func() bool
	// ClockProblem says why a clock makes the node unready, if it does. It may be nil.
	ClockProblem func() string
	// Unreachable counts the partitions for which the node reaches no quorum.
	Unreachable func() int
	// Unloaded describes partitions that could not be loaded from the initial snapshot or have lost records, if any.
	Unloaded func() string
	// Unsettled returns why the cluster cannot spare a node, as in console.Settlement, or nothing. It asks the other
	// nodes.
	Unsettled func(context.Context) (reason, message string)
	// Suffering reports whether the node is slow and its own clients suffer. It may be nil.
	Suffering func() bool
	// NoBucket is set if the node has no KAI_BACKUP_URL, so that it cannot learn how a hibernation ends.
	NoBucket bool
	// AwaitsBucket reports whether a hibernated node cannot resume because its bucket fails. It may be nil.
	AwaitsBucket func() bool

	attached    time.Time
	readyBefore bool // the node was ready in an earlier run
}

// Machine is the lifecycle of one node. It is safe for concurrent use. The state and the write gate take no lock.
type Machine struct {
	o          Options
	current    atomic.Pointer[position]
	cluster    atomic.Pointer[Cluster]
	hold       atomic.Pointer[hold]
	connected  atomic.Bool               // see AwaitQuorums
	peersServe atomic.Bool               // likewise
	firstReady atomic.Pointer[time.Time] // nil until the node has been ready
	noClients  atomic.Pointer[error]     // see SetSocketFault
	changed    chan struct{}             // wakes Run
	mu         sync.Mutex                // orders the reports
	settling   singleflight.Group
}

// position is the facts and the write gate that follows from them. It is replaced, never modified.
type position struct {
	Facts
	refused error
}

// New returns a Machine in state Joining.
func New(o Options) *Machine {
	m := &Machine{o: o, changed: make(chan struct{}, 1)}
	m.current.Store(&position{Facts: Facts{Seal: console.SealOpen}})
	m.hold.Store(&hold{released: make(chan struct{})})
	return m
}

// SetSocketFault reports why clients cannot connect to the Unix socket, or nil. A fault makes the node unready.
func (m *Machine) SetSocketFault(err error) { m.noClients.Store(&err) }

// Facts returns what has been reported so far.
func (m *Machine) Facts() Facts { return m.current.Load().Facts }

// State returns the current state and the reason for it.
func (m *Machine) State() (state State, reason string) { return m.Facts().State() }

// Refusal returns why client writes must be refused, or nil. It is one atomic load.
func (m *Machine) Refusal() error { return m.current.Load().refused }

// Closed reports whether there is a Refusal.
func (m *Machine) Closed() bool { return m.Refusal() != nil }

// Attach reports that the data path is open.
func (m *Machine) Attach(c Cluster) {
	c.attached, c.readyBefore = time.Now(), HasBeenReady(m.o.Store) // if not, the stricter rule for new nodes applies
	m.cluster.Store(&c)
	m.report(func(f *Facts) { f.Open = true })
}

// SetLoading reports the progress of loading the cluster's initial snapshot, as a phrase that follows "this node".
// A phrase with the word "cannot" reports a failure, during which requests are not held.
func (m *Machine) SetLoading(progress string) {
	m.report(func(f *Facts) { f.Resumed, f.Progress = true, progress })
}

// SetRefusal reports why the node's settings keep it out of the cluster that it has found, or that they no longer do.
func (m *Machine) SetRefusal(reason string) { m.report(func(f *Facts) { f.Refusal = reason }) }

// SetDraining reports whether the node has asked to hold no partitions.
func (m *Machine) SetDraining(on bool) { m.report(func(f *Facts) { f.Draining = on }) }

// SetStopping reports the current step of a stop, which must not be empty.
func (m *Machine) SetStopping(step string) { m.report(func(f *Facts) { f.Stop = step }) }

// Freeze closes the write gate until the process exits.
func (m *Machine) Freeze() { m.report(func(f *Facts) { f.Frozen = true }) }

// SetSeal reports the seal state and the suspension that are in force. Either closes the write gate.
func (m *Machine) SetSeal(state console.SealState, suspended bool) {
	m.report(func(f *Facts) {
		if f.Seal, f.Suspended = state, suspended; suspended {
			f.Joined, f.Resumed = false, true
		}
	})
}

// report applies a change of the facts. It never refuses one: the change has already happened, and the write gate must
// follow it. A transition that the table lacks is therefore logged as an error.
func (m *Machine) report(change func(*Facts)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.Facts()
	after := before
	change(&after)
	m.current.Store(&position{after, after.refusal()})
	select {
	case m.changed <- struct{}{}:
	default:
	}

	var t Transition
	t.From, _ = before.State()
	t.To, t.Reason = after.State()
	switch {
	case t.From != t.To && !t.Legal():
		m.log(slog.LevelError, "node made an illegal transition; please report this as a bug", t)
	case t.From == t.To && before.Seal == after.Seal:
		return
	case t.To == Sealed || t.To == Hibernating:
		m.log(slog.LevelWarn, "node is "+string(t.To), t)
	default:
		m.log(slog.LevelInfo, "node is "+string(t.To), t)
	}
	if t.From != t.To && m.o.OnTransition != nil {
		m.o.OnTransition(t)
	}
}

func (m *Machine) log(level slog.Level, message string, t Transition) {
	attrs := []any{"state", string(t.To), "previous", string(t.From)}
	if t.Reason != "" {
		attrs = append(attrs, "reason", t.Reason)
	}
	m.o.Logger.Log(context.Background(), level, message, attrs...)
}
