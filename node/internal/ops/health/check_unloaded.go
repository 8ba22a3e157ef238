package health

import (
	"fmt"

	"kai/node/console"
)

// Unloaded describes partitions that could not be loaded from the cluster's initial snapshot.
type Unloaded struct {
	// Unavailable counts those that the cluster cannot serve. It is 0 if enough other replicas have them.
	Unavailable int    `json:"unavailable,omitempty"`
	Problem     string `json:"problem"`
	Fix         string `json:"fix"`
}

// loadProgress describes the nodes that serve while they load. It is empty if there are none.
func (a *assessment) loadProgress() string {
	nodes := a.reportsWhere(func(r *Report) bool { return r.Load != nil })
	if len(nodes) == 0 {
		return ""
	}
	loaded, all := 0, 0
	for _, n := range nodes {
		loaded, all = loaded+n.Report.Load.LoadedPartitions, all+n.Report.Load.Partitions
	}
	return fmt.Sprintf("%s %s still loading from the bucket (%d%% done)",
		count(len(nodes), "node"), choose(len(nodes), "is", "are"), 100*loaded/max(all, 1))
}

// flagUnloaded adds a finding if any node reports such partitions, and one for the loads that go well.
func (a *assessment) flagUnloaded() {
	a.flag(a.reportsWhere(func(r *Report) bool { return r.Load != nil && r.Load.Problem == "" }), problem{
		id: "snapshot_loading", severity: console.SeverityInfo,
		one: "serves while it loads a snapshot", many: "serve while they load a snapshot",
		fix: "Nothing needs to be done. Other keys are read from the bucket meanwhile, which is slower.",
		detail: func(n *Node) string {
			l := n.Report.Load
			return fmt.Sprintf("%d of %s", l.LoadedPartitions, count(l.Partitions, "partition"))
		},
	})
	nodes := a.reportsWhere(func(r *Report) bool { return r.Unloaded != nil })
	if len(nodes) == 0 {
		return
	}
	worst := nodes[0].Report.Unloaded
	for _, n := range nodes {
		if n.Report.Unloaded.Unavailable > worst.Unavailable {
			worst = n.Report.Unloaded
		}
	}
	if worst.Unavailable > 0 {
		a.note("partitions_not_loaded", console.SeverityCritical,
			count(worst.Unavailable, "partition")+" could not be loaded from the initial snapshot",
			worst.Fix, worst.Problem)
		return
	}
	a.flag(nodes, problem{
		id: "partitions_not_loaded", severity: console.SeverityError, fix: worst.Fix,
		one: "has not loaded all of its partitions", many: "have not loaded all of their partitions",
		detail: func(n *Node) string { return n.Report.Unloaded.Problem },
	})
}
