package health

import (
	"slices"
	"testing"

	"kai/node/console"
	"kai/node/internal/lifecycle"
)

func TestASlowNodeIsNamed(t *testing.T) {
	for want, change := range map[string]func(*Facts){
		"avoided by n0, n1, n2, and 2 more": func(f *Facts) {
			each(f, func(r *Report) { r.Suspects = []string{"n5"} })
			silence(f, console.SilentTimeout, console.NodeAlive, 5)
		},
		"avoided by n1; it fails /readyz": func(f *Facts) {
			f.Nodes[0].Report.Suspects, f.Nodes[1].Report.Suspects = []string{"n2"}, []string{"n5"}
			f.Nodes[5].Report.Ready, f.Nodes[5].Report.Reasons = false, []string{lifecycle.SlowReason}
		},
		"avoided by n1": func(f *Facts) {
			f.Nodes[1].Report.Suspects = []string{"n5"}
			f.Nodes[5].Report.Ready, f.Nodes[5].Report.Reasons = false, []string{"this node's disk has not responded"}
		},
		"no longer avoided, so it returns within 5 minutes": func(*Facts) {},
	} {
		f := flawless(6)
		f.Nodes[5].Slow = true
		change(f)
		h := Assess(*f)
		i := slices.IndexFunc(h.Findings, func(f console.Finding) bool { return f.ID == "node_slow" })
		if h.Verdict != console.Healthy || i < 0 || !slices.Equal(h.Findings[i].Nodes, []string{"n5"}) ||
			!slices.Equal(h.Findings[i].Details, []string{"n5: peer address 10.0.0.5:11212; " + want}) {
			t.Errorf("%s: %s, %+v", want, h.Verdict, h.Findings)
		}
	}
}
