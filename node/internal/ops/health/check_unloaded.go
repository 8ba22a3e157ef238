package health

import (
	"fmt"

	"kai/node/internal/ops/api"
)

// Unloaded describes partitions that could not be loaded from the cluster's initial snapshot.
type Unloaded struct {
	// Unavailable counts those that the cluster cannot serve. It is 0 if enough other replicas have them.
	Unavailable int    `json:"unavailable,omitempty"`
	Problem     string `json:"problem"`
	Fix         string `json:"fix"`
}

// flagUnloaded adds a finding if any node reports such partitions, and one for this node's load while that goes well.
func (a *assessment) flagUnloaded() {
	if l := a.Status.Loading; l != nil && l.Problem == "" {
		a.note("snapshot_loading", api.SeverityInfo,
			fmt.Sprintf("This node has loaded %d of %s", l.LoadedPartitions, count(l.Partitions, "partition")),
			"Nothing needs to be done. Other keys are read from the bucket meanwhile, which is slower.")
	}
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
		a.note("partitions_not_loaded", api.SeverityCritical,
			count(worst.Unavailable, "partition")+" could not be loaded from the initial snapshot",
			worst.Fix, worst.Problem)
		return
	}
	a.flag(nodes, problem{
		id: "partitions_not_loaded", severity: api.SeverityError, fix: worst.Fix,
		one: "has not loaded all of its partitions", many: "have not loaded all of their partitions",
		detail: func(n *Node) string { return n.Report.Unloaded.Problem },
	})
}
