package health

import (
	"fmt"
	"maps"
	"slices"

	"kai/node/console"
)

const (
	// Clients are failing now if one in failingShare of the latest requests failed, and at least minFailing did.
	failingShare, minFailing = 20, 10
	// budgetShare is the error budget of the alerts: one request in a thousand.
	budgetShare = 1000

	recently = "in the last 5 minutes" // recentWindow
)

const fixOverload = "Give the nodes more CPU, add nodes, or send fewer requests."

func shedsLoad(r *Report) bool { return r.Recent.SheddingSeconds > 0 }

func checkLoad(a *assessment) outcome {
	a.flag(a.reportsWhere(shedsLoad), problem{
		id: "overloaded", severity: console.SeverityWarning,
		one: "was overloaded and shed load " + recently, many: "were overloaded and shed load " + recently,
		fix: fixOverload + " If other nodes have CPU to spare, spread the clients' connections over all nodes. " +
			"Shedding ends by itself when the load falls.",
		detail: func(n *Node) string { return fmt.Sprintf("for %d s", n.Report.Recent.SheddingSeconds) },
	})
	return passed("no node shed load %s", recently)
}

func checkRequests(a *assessment) outcome {
	var sum Recent
	for _, n := range a.reporting {
		r := n.Report.Recent
		sum.Requests, sum.Errors = sum.Requests+r.Requests, sum.Errors+r.Errors
		sum.LatestRequests, sum.LatestErrors = sum.LatestRequests+r.LatestRequests, sum.LatestErrors+r.LatestErrors
	}
	f := console.Finding{
		ID: "requests_failed", Severity: console.SeverityWarning,
		Summary: fmt.Sprintf("%d of %s failed %s", sum.Errors, count(sum.Requests, "request"), recently),
		Nodes:   ids(a.reportsWhere(func(r *Report) bool { return r.Recent.Errors > 0 })),
		Fix:     "Run `kai trace failed` on these nodes to see which replicas did not answer.",
	}
	if len(a.reportsWhere(shedsLoad)) > 0 {
		f.Fix = "Nodes were overloaded. " + fixOverload + " If requests still fail, run `kai trace failed`."
	}
	switch {
	case sum.LatestErrors >= minFailing && sum.LatestErrors*failingShare >= sum.LatestRequests:
		f.ID, f.Severity = "requests_failing", console.SeverityError
		f.Summary = fmt.Sprintf("%d of the latest %d requests failed", sum.LatestErrors, sum.LatestRequests)
	case sum.Requests == 0:
		return skipped("there were none " + recently)
	case sum.Errors*budgetShare <= sum.Requests:
		return passed("%s", f.Summary)
	}
	a.add(finding{Finding: f})
	return outcome{}
}

func checkRefusals(a *assessment) outcome {
	totals, nodes := map[string]console.RefusalCount{}, map[string][]string{}
	for _, n := range a.reporting {
		for _, r := range n.Report.Recent.Refusals {
			r.Count += totals[r.Cause].Count
			totals[r.Cause], nodes[r.Cause] = r, append(nodes[r.Cause], n.ID)
		}
	}
	for _, cause := range slices.Sorted(maps.Keys(totals)) {
		r, severity := totals[cause], console.SeverityWarning
		if cause == "shutting_down" { // part of every restart
			severity = console.SeverityInfo
		}
		a.add(finding{Finding: console.Finding{
			ID: "refusals", Severity: severity, Nodes: nodes[cause], Fix: sentence(r.Fix),
			Details: a.refusedUsers(cause),
			Summary: fmt.Sprintf("%s %s refused %s: %s",
				count(r.Count, "request"), choose(r.Count, "was", "were"), recently, cause),
		}})
	}
	if len(totals) > 0 {
		return passed("only by nodes that were shutting down")
	}
	return passed("none %s", recently)
}

func checkTracing(a *assessment) outcome {
	exporting := a.reportsWhere(func(r *Report) bool { return r.Tracing.Destination != "" })
	if len(exporting) == 0 {
		return skipped("no node exports traces")
	}
	if losing := a.reportsWhere(func(r *Report) bool { return r.Tracing.Problem != "" }); len(losing) > 0 {
		a.flag(losing, problem{
			id: "spans_dropped", severity: console.SeverityWarning, one: "is losing trace data",
			many:   "are losing trace data",
			fix:    sentence(losing[0].Report.Tracing.Fix),
			detail: func(n *Node) string { return n.Report.Tracing.Problem },
		})
	}
	return passed("no recent losses on %s", count(len(exporting), "exporting node"))
}
