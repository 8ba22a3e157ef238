package health

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/lifecycle"
)

// ailing is the lifecycle of a member that a test can make unready.
type ailing struct {
	serving
	m *member
}

func (a ailing) Status() lifecycle.Status {
	s := a.serving.Status()
	if a.m.unready.Load() {
		s.Ready, s.Reasons = false, []string{"it has a reason"}
	}
	return s
}

func TestSlowAndUnreadyNodesLeaveOneEventForEachChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 5, true)
		for _, change := range []func(){
			func() {},
			func() { f.gossip(4, func(n *ring.NodeInfo) { n.Slow = true }) },
			func() { f.nodes[4].unready.Store(true) },
			func() { f.nodes[4].unready.Store(false) },
			func() { f.gossip(4, func(n *ring.NodeInfo) { n.Slow = false }) },
			func() { f.nodes[4].unready.Store(true) },
		} {
			change()
			time.Sleep(70 * time.Second)
		}
		const want = "node_slow:n4:warning node_unready:n4:warning node_ready:n4:info node_caught_up:n4:info " +
			"node_unready:n4:warning"
		for _, m := range f.nodes {
			events := slices.DeleteFunc(m.Events(100).Events,
				func(e console.Event) bool {
					return e.Kind == console.EventNodeJoined || e.Kind == console.EventVerdict
				})
			if got := kinds(events); got != want || !strings.HasSuffix(events[0].Text, "not ready: it has a reason") {
				t.Errorf("%s has %s: %+v", m.o.Self, got, events)
			}
		}
	})
}
