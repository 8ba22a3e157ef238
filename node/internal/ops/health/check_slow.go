package health

import (
	"fmt"
	"slices"
	"strings"

	"kai/node/console"
	"kai/node/internal/lifecycle"
)

// maxJudgesNamed bounds the peers that a finding names for one slow node.
const maxJudgesNamed = 3

// flagSlow reports the nodes that count as slow, and the peers that see them so.
func (a *assessment) flagSlow() {
	a.flag(a.nodesWhere(func(n *Node) bool { return n.Slow }), problem{
		id: "node_slow", severity: console.SeverityWarning, detail: a.slowDetail,
		one: "is slow and has handed over its coordinator role", many: "are slow and have handed over their roles",
		fix: "Check the CPU, disk and network of these nodes; `kai trace slow` on another node shows where the time " +
			"goes. They return by themselves once they keep up. If they do not, add a node for each, run " +
			"`kai drain --node NODE`, and stop them.",
	})
}

func (a *assessment) slowDetail(n *Node) string {
	judges := labels(a.reportsWhere(func(r *Report) bool { return slices.Contains(r.Suspects, n.ID) }))
	if more := len(judges) - maxJudgesNamed; more > 0 {
		judges = append(judges[:maxJudgesNamed], fmt.Sprintf("and %d more", more))
	}
	detail := address(n) + "; avoided by " + strings.Join(judges, ", ")
	if len(judges) == 0 {
		detail = address(n) + "; no longer avoided, so it returns within 5 minutes"
	}
	if n.Report != nil && slices.Contains(n.Report.Reasons, lifecycle.SlowReason) {
		detail += "; it fails /readyz"
	}
	return detail
}
