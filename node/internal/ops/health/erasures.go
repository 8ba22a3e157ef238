package health

import (
	"crypto/rand"
	"slices"
	"time"

	"kai/node/console"
	"kai/node/internal/base/oneline"
)

const (
	// A log keeps maxErasures events of erasures, so that a client that flushes in a loop leaves room for the others.
	// The newestErasures are always among them.
	maxErasures, newestErasures = 50, 10
	maxErasureText              = 320
	// reportErasuresFor spans several surveys of each observer.
	reportErasuresFor = time.Minute
)

func (e event) isErasure() bool {
	return e.Kind == console.EventFlush || e.Kind == console.EventDeletePrefix
}

// RecordErasure adds the event of a flush or a deletion by prefix that this node has received. It does not block.
func (m *Monitor) RecordErasure(e console.Event) {
	e.At, e.Severity, e.Node = time.Now().UTC(), console.SeverityWarning, string(m.o.Self)
	e.Text = oneline.Of(e.Text, maxErasureText)
	m.events.merge(event{Event: e, Subject: rand.Text(), Witness: e.Node})
}

// recentErasures returns those for this node's Report. No other node could have noticed them.
func (m *Monitor) recentErasures() (recent []event) {
	for _, e := range m.events.all() {
		if e.isErasure() && e.Witness == string(m.o.Self) && time.Since(e.At) < reportErasuresFor {
			recent = append(recent, e)
		}
	}
	return recent
}

// thinErasures reduces the erasures among sorted events to maxErasures. It drops those that follow another most
// closely, and so keeps the first of a series, whose time brings the data back.
func thinErasures(events []event) []event {
	var at []int // the indexes of erasures
	for i, e := range events {
		if e.isErasure() {
			at = append(at, i)
		}
	}
	gap := func(i int) time.Duration { return events[at[i]].At.Sub(events[at[i-1]].At) }
	dropped := map[string]bool{}
	for len(at) > maxErasures {
		closest := 1
		for i := 2; i < len(at)-newestErasures; i++ {
			if gap(i) < gap(closest) {
				closest = i
			}
		}
		dropped[events[at[closest]].Subject] = true
		at = slices.Delete(at, closest, closest+1)
	}
	return slices.DeleteFunc(events, func(e event) bool { return dropped[e.Subject] })
}
