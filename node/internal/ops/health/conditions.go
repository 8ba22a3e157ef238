package health

import (
	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/lifecycle"
)

// recordConditions records which nodes have become slow or unready in a survey, and which have recovered. It compares
// with the log rather than with its previous survey, so that a new observer continues where another has stopped.
func (m *Monitor) recordConditions(f *Facts) {
	states := map[string]string{}
	for _, e := range m.events.all() {
		states[e.Subject] = e.State
	}
	for _, n := range f.Nodes {
		info := ring.NodeInfo{Node: ring.Node{ID: ring.NodeID(n.ID)}, Name: n.Name, PeerAddr: n.PeerAddr}
		change := func(aspect string, troubled bool, kind, what string) {
			severity, state := console.SeverityInfo, "off"
			if troubled {
				severity, state = console.SeverityWarning, "on"
			}
			if e := nodeEvent(info, kind, severity, aspect, state, what); troubled != (states[e.Subject] == "on") {
				m.record(e)
			}
		}
		switch {
		case n.Slow:
			change("slow", true, console.EventNodeSlow, "is slow")
		case n.Alive:
			change("slow", false, console.EventNodeCaughtUp, "no longer counts as slow")
		}
		switch {
		case n.Report != nil && n.Report.Ready:
			change("unready", false, console.EventNodeReady, "is ready again")
		case n.is(lifecycle.Serving) || n.is(lifecycle.Draining): // the other states are unready by design
			change("unready", true, console.EventNodeUnready, "is not ready: "+reasons(&n))
		}
	}
}
