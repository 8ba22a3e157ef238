package membership

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLeftIsNotDead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		nodes := three(w, nil)
		expect := func(observer *node, what string, alive, left bool) {
			t.Helper()
			w.eventually(time.Minute, what, func() bool {
				info, known := observer.View().Find(nodeID(3))
				return known && info.Alive == alive && info.Left == left
			})
		}
		nodes[2].stop()
		<-nodes[2].ended
		expect(nodes[0], "left", false, true)
		if l := nodes[0].logs; l.has("node dead") || !l.has("level=INFO", "node left") {
			t.Error(tail(l))
		}
		late := w.start(4, nodeAddr(4), &disk{}, nil)
		expect(late, "a later node learns that it left", false, true)

		back := w.start(3, nodeAddr(3), nodes[2].disk, nil)
		expect(nodes[0], "back", true, false)
		expect(late, "back", true, false)
		back.crash()
		time.Sleep(time.Minute)
		expect(late, "dead", false, false)
		if l := nodes[0].logs; !l.has("level=WARN", "node dead") {
			t.Error(tail(l))
		}
	})
}

// A replacement may be the planner, and may start after gossip has forgotten the node that it replaces.
func TestDepartureOutlastsGossip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		nodes := three(w, nil)
		leaver, crasher := w.start(4, nodeAddr(4), &disk{}, nil), w.start(5, nodeAddr(5), &disk{}, nil)
		w.eventually(time.Minute, "five nodes", func() bool { return len(nodes[0].View().Nodes) == 5 })
		time.Sleep(10 * time.Second)
		leaver.stop()
		<-leaver.ended
		crasher.crash()
		w.eventually(5*time.Minute, "both are forgotten", func() bool { return len(nodes[0].View().Nodes) == 3 })

		late := w.start(6, nodeAddr(6), &disk{}, nil)
		w.eventually(time.Minute, "a later node learns of the departure", func() bool { return late.Departed(nodeID(4)) })
		if late.Departed(nodeID(5)) {
			t.Error("a crash counts as a departure")
		}
		w.start(4, nodeAddr(4), leaver.disk, nil)
		w.eventually(time.Minute, "its return ends the departure", func() bool { return !late.Departed(nodeID(4)) })
	})
}
