package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
)

func flushEvent(restoreTime string) console.Event {
	return console.Event{
		Kind: console.EventFlush, RestoreTime: restoreTime, User: strings.Repeat("u", 64),
		Remote: strings.Repeat("f", 45),
		Text:   strings.Repeat("x", maxErasureText),
	}
}

func restoreTimes(m *member) (newestFirst []string) {
	for _, e := range m.Events(console.MaxEvents).Events {
		if e.Kind == console.EventFlush {
			newestFirst = append(newestFirst, e.RestoreTime)
		}
	}
	return newestFirst
}

func TestEveryNodeShowsEachErasureOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 5, true)
		time.Sleep(time.Minute)
		for _, i := range []int{4, 4, 0} { // node 4 is no observer
			f.nodes[i].RecordErasure(flushEvent(fmt.Sprint(i)))
			time.Sleep(time.Millisecond)
		}
		time.Sleep(2 * time.Minute)
		for _, m := range f.nodes {
			if got := restoreTimes(m); !slices.Equal(got, []string{"0", "4", "4"}) {
				t.Errorf("%s has %q", m.o.Self, got)
			}
		}
	})
}

func TestFlushesInALoopKeepTheirFirstAndTheOtherEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 5, true)
		f.nodes[3].RecordErasure(flushEvent("earlier"))
		time.Sleep(2 * time.Minute)
		others := len(f.nodes[1].Events(console.MaxEvents).Events) - 1
		for i := range 2 * maxEvents {
			f.nodes[4].RecordErasure(flushEvent(fmt.Sprint(i)))
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(2 * observeInterval)
		for _, m := range f.nodes {
			if got := restoreTimes(m); len(got) != maxErasures || got[0] != "999" || got[newestErasures-1] != "990" ||
				!slices.Equal(got[maxErasures-2:], []string{"0", "earlier"}) {
				t.Errorf("%s has %q", m.o.Self, got)
			}
		}
		if got := len(f.nodes[1].Events(console.MaxEvents).Events) - maxErasures; got != others {
			t.Errorf("%d of %d other events are left", got, others)
		}

		m, id := f.nodes[4], strings.Repeat("n", 32)
		for i := range maxEvents - maxErasures {
			e := nodeEvent(ring.NodeInfo{Node: ring.Node{ID: ring.NodeID(id)}}, console.EventDrainCancelled, "warning",
				"life", fmt.Sprint(i), "")
			e.Witness, e.Text, e.At = id, strings.Repeat("x", maxEventText), time.Now()
			m.events.merge(e)
		}
		if size := encodedSize(m.events.all()); size > query.MaxAnswer {
			t.Errorf("a full log has %d bytes", size)
		}
	})
}
