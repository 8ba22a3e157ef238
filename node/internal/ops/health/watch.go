package health

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"kai/node/console"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/lifecycle"
)

const (
	watchInterval = time.Second
	// movesEnded is how long no partition must move for a rebalancing to count as finished. Moves come in waves.
	movesEnded = 5 * time.Second
	// numObservers nodes assess the cluster in the background, to record changes of the verdict.
	numObservers    = 3
	observeInterval = 5 * time.Second
)

// watcher turns changes of the local node's state into events.
type watcher struct {
	record func(event)

	started    bool
	nodes      map[ring.NodeID]ring.NodeInfo
	lastMove   time.Time // zero unless a rebalancing is under way
	generation uint32
	snapshot   time.Time // older snapshots are no news
	seal       string
}

// observation is the state in which the watcher looks for changes.
type observation struct {
	nodes      []ring.NodeInfo
	moving     bool
	generation uint32    // the highest of any partition; a recovery raises it
	snapshot   time.Time // the cut of the newest one
	seal       string    // an console.SealState, or "hibernating"
}

// watch records events until ctx ends. It starts once the node has been ready: before that, the node is still learning
// the state of the cluster, and would take it for changes.
func (m *Monitor) watch(ctx context.Context) {
	w, inherited := watcher{record: m.record, snapshot: m.o.Started}, false
	if self, ok := m.o.View().Find(m.o.Self); ok {
		m.record(arrival(self, self.Boot <= 1))
	}
	for beat.Wait(ctx, watchInterval) {
		if c := m.cluster.Load(); c != nil && m.o.Lifecycle.WasReady() {
			w.observe(m.observation(c))
			inherited = inherited || m.pullEvents() // so that events outlast a rolling restart
		}
	}
}

func (m *Monitor) observation(c *Cluster) observation {
	life := m.o.Lifecycle.Facts()
	o := observation{nodes: m.o.View().Nodes, snapshot: c.NewestSnapshot(), seal: string(life.Seal)}
	if state, _ := life.State(); state == lifecycle.Hibernating {
		o.seal = string(state)
	}
	table := c.Table.Snapshot()
	for p := range table.Len() {
		conf := table.At(ring.Partition(p))
		o.moving = o.moving || len(conf.Next) > 0
		o.generation = max(o.generation, ring.Recoveries(conf.Epoch))
	}
	return o
}

var sealTexts = map[string]string{
	string(console.SealOpen):      "Writes resumed",
	string(console.SealQuiet):     "Writes stopped for a seal",
	string(console.SealSet):       "Replicas were sealed",
	string(console.SealEnded):     "The cluster ended",
	string(lifecycle.Hibernating): "The cluster began to hibernate",
}

func (w *watcher) observe(o observation) {
	emit := func(kind, severity, subject, state, text string) {
		if w.started {
			shown := console.Event{Kind: kind, Severity: severity, Text: text}
			w.record(event{Event: shown, Subject: subject, State: state})
		}
	}
	w.observeNodes(o.nodes)
	switch {
	case o.moving:
		if w.lastMove.IsZero() {
			emit(console.EventRebalanceStarted, console.SeverityInfo, "rebalance", "started", "Rebalancing started")
		}
		w.lastMove = time.Now()
	case !w.lastMove.IsZero() && time.Since(w.lastMove) >= movesEnded:
		w.lastMove = time.Time{}
		emit(console.EventRebalanceFinished, console.SeverityInfo, "rebalance", "finished", "Rebalancing finished")
	}
	if o.generation > w.generation {
		emit(console.EventRecovery, console.SeverityWarning, "recovery", fmt.Sprint(o.generation),
			"Partitions were recovered from a loss of quorum")
	}
	if cut := o.snapshot.UTC().Format(time.RFC3339); o.snapshot.After(w.snapshot) {
		emit(console.EventSnapshot, console.SeverityInfo, "snapshot "+cut, "complete",
			"The snapshot of "+cut+" is complete")
		w.snapshot = o.snapshot
	}
	if o.seal != w.seal {
		emit(console.EventSeal, console.SeverityWarning, "seal", o.seal, sealTexts[o.seal])
	}
	w.started, w.generation, w.seal = true, o.generation, o.seal
}

func (w *watcher) observeNodes(nodes []ring.NodeInfo) {
	before := w.nodes
	w.nodes = make(map[ring.NodeID]ring.NodeInfo, len(nodes))
	for _, n := range nodes {
		w.nodes[n.ID] = n
		old, known := before[n.ID]
		switch {
		case !w.started:
			continue
		case n.Alive && (!known || n.Process != old.Process):
			w.record(arrival(n, !known))
			continue
		case n.Alive && !old.Alive:
			w.record(nodeEvent(n, console.EventNodeReturned, console.SeverityInfo, "life", running(n), "is back"))
		case !n.Alive && old.Alive && n.Left:
			w.record(nodeEvent(n, console.EventNodeLeft, console.SeverityInfo, "life", "left", "shut down"))
		case !n.Alive && old.Alive:
			w.record(nodeEvent(n, console.EventNodeFailed, console.SeverityError, "life", "failed",
				"stopped responding"))
		}
		drain := fmt.Sprint("drain ", n.Process)
		switch {
		case !n.Alive || n.Draining == old.Draining:
		case n.Draining:
			w.record(nodeEvent(n, console.EventDrainStarted, console.SeverityInfo, drain, "on", "started to drain"))
		default:
			w.record(nodeEvent(n, console.EventDrainCancelled, console.SeverityInfo, drain, "off", "stopped draining"))
		}
	}
}

func running(n ring.NodeInfo) string { return fmt.Sprint("running ", n.Process) }

func arrival(n ring.NodeInfo, isNew bool) event {
	if isNew {
		return nodeEvent(n, console.EventNodeJoined, console.SeverityInfo, "life", running(n), "joined")
	}
	return nodeEvent(n, console.EventNodeStarted, console.SeverityInfo, "life", running(n), "restarted")
}

func nodeEvent(n ring.NodeInfo, kind, severity, aspect, state, what string) event {
	id, text := string(n.ID), "The node at "+n.PeerAddr+" "+what
	if n.Name != "" {
		text = "Node " + n.Name + " at " + n.PeerAddr + " " + what
	}
	return event{
		Event:   console.Event{Kind: kind, Severity: severity, Node: id, Text: text},
		Subject: id + " " + aspect, State: state,
	}
}

// observers returns the first reachable nodes, and prefers those that have joined the cluster.
// Nodes that reach each other agree on them.
func (m *Monitor) observers() (nodes []ring.NodeID) {
	up, view := m.linked(), m.o.View()
	for _, joined := range []bool{true, false} {
		for _, info := range view.Nodes {
			if up[string(info.ID)] && info.Slot >= 0 == joined && len(nodes) < numObservers {
				nodes = append(nodes, info.ID)
			}
		}
	}
	return nodes
}

var verdictSeverities = map[string]string{
	console.Healthy: console.SeverityInfo, console.Degraded: console.SeverityError,
	console.Unavailable: console.SeverityCritical,
}

// observe works while this node is an observer, until ctx ends. It records changes of the verdict and of the nodes'
// conditions. It also collects their samples, which would otherwise be lost with a node that fails while no console is
// open.
func (m *Monitor) observe(ctx context.Context) {
	last, alarms := "", alarms{log: m.o.Logger}
	for beat.Sleep(ctx, observeInterval+lifetime(len(m.o.View().Nodes))) {
		open := m.cluster.Load() != nil
		facts, speaks := m.assessedByThisNode(ctx, open)
		if ctx.Err() != nil {
			return
		}
		if !speaks {
			last = ""
			m.latest.Store(nil)
			alarms.reset()
			continue
		}
		h := Assess(facts)
		m.latest.Store(&Observation{Health: h, Nodes: facts.Status.Nodes, made: time.Now()})
		alarms.observe(h)
		if !open { // every start would be an event
			continue
		}
		m.recordConditions(&facts)
		if h.Verdict != last {
			last = h.Verdict
			m.record(event{Subject: "verdict", State: h.Verdict, Event: console.Event{
				Kind: console.EventVerdict, Severity: verdictSeverities[h.Verdict],
				Text: "The cluster is " + h.Verdict + ": " + lowerFirst(h.Cause),
			}})
		}
	}
}

// assessedByThisNode returns the facts of a background survey, unless that is left to other nodes. A node whose data
// path is not open speaks only while no other node's is, as when all wait for an operator.
func (m *Monitor) assessedByThisNode(ctx context.Context, open bool) (facts Facts, speaks bool) {
	if !slices.Contains(m.observers(), m.o.Self) {
		return facts, false
	}
	if open {
		_, _ = m.History("", math.MaxInt64) // fails only for a single node
	}
	facts = m.gather(ctx, false)
	serves := func(n Node) bool { return n.Report != nil && n.Report.Voting }
	return facts, open || !slices.ContainsFunc(facts.Nodes, serves)
}
