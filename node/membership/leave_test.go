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
