package health

import (
	"testing"

	"kai/node/console"
	"kai/node/internal/lifecycle"
)

func TestStateIsJudgedWithAndWithoutItsField(t *testing.T) {
	const open = console.SealOpen
	for _, c := range []struct {
		facts    lifecycle.Facts
		findings string
	}{
		{lifecycle.Facts{Open: true, Joined: true, Seal: open}, ""},
		{lifecycle.Facts{Open: true, Seal: open}, "joining:info"},
		{lifecycle.Facts{Resumed: true, Seal: open}, "under_replicated:error loading:info"},
		{lifecycle.Facts{Open: true, Joined: true, Seal: open, Draining: true}, "draining:info"},
		{lifecycle.Facts{Open: true, Joined: true, Seal: open, Stop: "exiting"}, "stopping:info"},
		{lifecycle.Facts{Open: true, Seal: open, Suspended: true}, "hibernating:error under_replicated:error"},
		{lifecycle.Facts{Open: true, Seal: console.SealQuiet, Stop: "exiting"}, "sealed:error"},
		{lifecycle.Facts{Open: true, Seal: console.SealEnded, Suspended: true}, "ended:error under_replicated:error"},
	} {
		want, _ := c.facts.State()
		s := lifecycle.Status{Facts: c.facts, Voting: c.facts.Open, Loading: !c.facts.Open}
		if c.facts.Stop != "" {
			s.Reasons = []string{"this node is stopping"}
		}
		s.Lifecycle = c.facts.Describe()
		f := flawless(3)
		n := &f.Nodes[1]
		n.Report.setLifecycle(s)
		if n.Draining = c.facts.Draining; want == lifecycle.Joining {
			n.State = console.NodeJoining
		}
		if got := summarize(Assess(*f)); got != c.findings || !n.is(want) {
			t.Errorf("%s: shown as %+v with %q", want, n.Report.Lifecycle, got)
		}
	}
}
