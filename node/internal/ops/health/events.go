package health

import (
	"context"
	"slices"
	"sync"
	"time"

	"kai/node/console"
	"kai/node/internal/base/oneline"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
)

const (
	// maxEvents of maxEventText each fit one answer.
	maxEvents, maxEventText = console.MaxEvents, 200
	// sameChange is how far apart two nodes may notice one change.
	sameChange = 20 * time.Second
)

// event says that a subject, such as a node or the verdict, entered a state. It is part of the events query's answer.
type event struct {
	console.Event
	Subject string `json:"subject"`
	State   string `json:"state"`
	// Witness is the node that noticed it.
	Witness string `json:"witness"`
}

// eventLog holds what this node noticed, and what it learned from others.
type eventLog struct {
	mu     sync.Mutex
	events []event // the oldest first; replaced, never modified
}

func (l *eventLog) all() []event {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.events
}

// merge adds events, and keeps only the first report of each change. An event repeats an earlier one if its subject is
// in that state already, or if another witness reported that state shortly before.
func (l *eventLog) merge(more ...event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := slices.Concat(l.events, more)
	slices.SortStableFunc(all, func(a, b event) int { return a.At.Compare(b.At) })
	states, last := map[string]string{}, map[[2]string]event{}
	kept := all[:0]
	for _, e := range all {
		change := [2]string{e.Subject, e.State}
		earlier, seen := last[change]
		if seen && (states[e.Subject] == e.State || earlier.Witness != e.Witness && e.At.Sub(earlier.At) < sameChange) {
			continue
		}
		states[e.Subject], last[change] = e.State, e
		kept = append(kept, e)
	}
	kept = thinErasures(kept)
	l.events = slices.Clone(kept[max(0, len(kept)-maxEvents):])
}

// record adds an event that this node has just noticed.
func (m *Monitor) record(e event) {
	e.At, e.Witness, e.Text = time.Now().UTC(), string(m.o.Self), oneline.Of(e.Text, maxEventText)
	m.events.merge(e)
}

// Events implements web.Overview.
func (m *Monitor) Events(limit int) console.Events {
	m.pulled.get(2*time.Second, m.pullEvents)
	out := console.Events{NodeID: string(m.o.Self), Events: []console.Event{}}
	for _, e := range slices.Backward(m.events.all()) {
		if len(out.Events) < limit {
			out.Events = append(out.Events, e.Event)
		}
	}
	return out
}

// pullEvents merges the logs of the observers, and reports whether one answered. Every node sees the same gossip and
// the same partitions, and the observers' surveys collect the rest, so the other nodes have nothing to add.
func (m *Monitor) pullEvents() (answered bool) {
	others := slices.DeleteFunc(m.observers(), func(id ring.NodeID) bool { return id == m.o.Self })
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	question := func(ring.NodeID) any { return struct{}{} }
	for _, a := range query.AskEach[[]event](ctx, m.o.Queries, others, eventsTopic, question) {
		m.events.merge(a.Value...)
		answered = answered || a.Err == nil
	}
	return answered
}
