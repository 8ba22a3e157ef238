package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"kai/node/console"
	"kai/node/internal/cli/progress"
	"kai/node/internal/cluster/timekeeper"
)

func (a app) statusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the cluster as a node sees it",
		Long: `Show the cluster as one node sees it: nodes, zones, partitions, under-replication,
versions, and that node's store, links and refused requests. Exits with 0 whenever
the node responds; use "kai healthcheck" to test readiness.`,
		Example: `  kai status
  kai status --admin 10.0.0.5:11214
  kai status -o json | jq '.nodes[] | select(.alive | not) | .id'`,
		Args: cobra.NoArgs,
	}
	q := a.newAsk(cmd, 5*time.Second)
	o := newOutput(cmd)
	cmd.RunE = a.withClient(q, func(ctx context.Context, client console.Client) error {
		ctx, cancel := context.WithTimeout(ctx, q.timeout)
		defer cancel()
		status, err := client.Status(ctx)
		if err != nil {
			return unanswered(err)
		}
		return a.printResult(o, status, func(p printer) {
			verdict := askVerdict(ctx, client, q.timeout)
			var survey console.Nodes
			if verdict.Verdict != "" { // the node answers from the verdict's survey
				survey, _ = within(ctx, verdictTimeout, client.Nodes)
			}
			a.printStatus(status, survey.Nodes, p.verdictFacts(verdict)...)
		})
	})
	return cmd
}

// printStatus prints the facts in first before those of s. details may be empty.
func (a app) printStatus(s console.Status, details []console.NodeDetail, first ...[2]string) {
	p, now := a.printer().named(namesOf(s.Nodes)), s.Now // this machine's clock may be wrong
	c := s.Cluster
	readiness := p.good("ready")
	switch why := strings.Join(s.Reasons, "; "); {
	case !s.Ready:
		readiness = p.bad("not ready: " + why)
	case why != "":
		readiness = p.bad("ready, but " + why)
	}
	facts := [][2]string{
		{"node", fmt.Sprintf("%s, %s, version %s, up %s", s.NodeID, readiness, s.Version, now.Sub(s.Started).Round(time.Second))},
		{"cluster", fmt.Sprintf("%s, %s, id %s", c.Name, c.Founding, orDash(c.ID))},
		{"quorum", fmt.Sprintf("%s (N:R:W), %d partitions, %d vnodes per node", c.Quorum, c.Partitions, c.VNodes)},
		{"under-replicated", p.underReplicated(s.UnderReplicated)},
	}
	state := s.Lifecycle.State
	if s.Lifecycle.Reason != "" {
		state += ": " + s.Lifecycle.Reason
	}
	facts = slices.Insert(facts, 1, [2]string{"state", state})
	if s.Loading != nil {
		facts = append(facts, [2]string{"loading", loadingLine(*s.Loading)})
	}
	if s.ClusterVersion != nil {
		facts = append(facts, [2]string{"cluster version", p.clusterVersion(*s.ClusterVersion)})
	}
	if with, without := zoned(s.Nodes); with > 0 && without > 0 {
		facts = append(facts, [2]string{"zones", p.bad(fmt.Sprintf("ignored until every node has one: KAI_ZONE is missing on %d of %d", without, with+without))})
	}
	if s.SingleZoneQuorum > 0 {
		facts = append(facts, [2]string{"zones", p.bad(number(s.SingleZoneQuorum, "partition", "partitions") +
			" would lose quorum in an outage of one zone: run nodes in at least three zones")})
	}
	facts = append(facts, p.generations(s.Lost, s.Recoveries)...)
	facts = append(facts, [2]string{"moving", moving(s)}, [2]string{"store", storeLine(s.Store, p)})
	if s.Backup != nil {
		facts = append(facts, [2]string{"backup", p.backup(*s.Backup, now)})
		if s.Backup.ContinuousSeconds > 0 {
			facts = append(facts, [2]string{"recovery point", p.recoveryPoint(*s.Backup, now)})
		}
		if s.Backup.Drill != nil {
			facts = append(facts, [2]string{"last drill", p.lastDrill(*s.Backup.Drill, now)})
		}
	}
	facts = append(facts, p.unreadyFacts(s.NodeID, details)...)
	for _, r := range s.Refusals {
		facts = append(facts, [2]string{"refused", p.bad(fmt.Sprintf("%d × %s", r.Count, r.Cause)) + ": " + r.Fix})
	}
	facts = append(facts, p.security(s.Security, now)...)
	p.facts(append(first, facts...))
	rows := [][]string{{"NODE", "STATE", "ZONE", "SLOT", "PARTITIONS", "FAVOURED", "PEER ADDRESS", "LINK", "VERSION", "BOOT", "NAME"}}
	for _, n := range s.Nodes {
		state := p.state(console.RingNode{State: n.State}, now) + p.troubles(n, details)
		rows = append(rows, []string{n.ID, state, orDash(n.Zone), slot(n.Slot), fmt.Sprint(n.Partitions),
			fmt.Sprint(n.Favoured), orDash(n.PeerAddr), p.link(s, n.ID),
			orDash(n.Version), fmt.Sprint(n.Boot), nameCell(n.Name)})
	}
	p.line("")
	p.table(rows)
}

// zoned counts the live nodes that have a zone, and those that have none.
func zoned(nodes []console.Node) (with, without int) {
	for _, n := range nodes {
		switch {
		case !n.Alive:
		case n.Zone == "":
			without++
		default:
			with++
		}
	}
	return with, without
}

func (p printer) underReplicated(u console.UnderReplicated) string {
	if u.Partitions == 0 {
		return p.good("none")
	}
	return p.bad(fmt.Sprintf("%d partitions: %s", u.Partitions, u.Reason))
}

// generations counts the partitions that have lost their quorum or were recovered. Advice is left to the verdict.
func (p printer) generations(lost int, r console.Recoveries) (facts [][2]string) {
	if lost > 0 {
		facts = append(facts, [2]string{"lost", p.bad(number(lost, "partition has", "partitions have") + " had no quorum for longer than KAI_REPLACE_AFTER")})
	}
	if r.Partitions > 0 {
		facts = append(facts, [2]string{"generation", fmt.Sprintf("%d; %s recovered from quorum loss", r.Generation, number(r.Partitions, "partition was", "partitions were"))})
	}
	return facts
}

// loadingLine leaves a problem to the node's readiness, which reports it too.
func loadingLine(l console.Loading) string {
	line := fmt.Sprintf("%d of %d partitions", l.LoadedPartitions, l.Partitions)
	if l.Bytes > 0 {
		line += fmt.Sprintf(" (%s of %s)", progress.Size(l.LoadedBytes), progress.Size(l.Bytes))
	}
	return line + " from snapshot " + l.Snapshot + "; other keys are read from the bucket"
}

// moving says in a line what moves, at which rate, and for how long.
func moving(s console.Status) string {
	return strings.Join(transferLines(s.Transfer), "; ")
}

// link says how the answering node is linked to another.
func (p printer) link(s console.Status, id string) string {
	if id == s.NodeID {
		return "this"
	}
	for _, l := range s.Links {
		if l.Node == id {
			if l.Up {
				return p.good("up")
			}
			return p.bad("down")
		}
	}
	return orDash("")
}

// backup says how old the newest snapshot is, and what fails.
func (p printer) backup(b console.Backup, now time.Time) string {
	line := p.bad("no complete snapshot") + " in " + b.URL
	if b.Newest != nil {
		line = fmt.Sprintf("newest snapshot %s old, in %s", now.Sub(*b.Newest).Round(time.Second), b.URL)
	} else if s := b.Inherited; s != nil {
		line = fmt.Sprintf("newest snapshot %s old (the cluster started from it), in %s",
			now.Sub(s.Cut).Round(time.Second), b.URL)
	}
	if b.LastError != "" {
		line += ", " + p.bad(b.LastError)
	}
	return line
}

func (p printer) recoveryPoint(b console.Backup, now time.Time) string {
	if b.RecoveryPoint == nil {
		return p.bad("none until a snapshot is complete")
	}
	if lead := b.RecoveryPoint.Sub(now); lead > timekeeper.Bound {
		return p.bad(fmt.Sprintf("%s (%s in the future; see kai doctor)", b.RecoveryPoint.Format(time.RFC3339),
			lead.Round(time.Second)))
	}
	age := max(0, now.Sub(*b.RecoveryPoint))
	line := fmt.Sprintf("%s (%s ago)", b.RecoveryPoint.Format(time.RFC3339), age.Round(time.Second))
	if age.Seconds() > 60+3*b.ContinuousSeconds { // as in the alert KaiRecoveryPointTooOld
		return p.bad(line)
	}
	return line
}

func storeLine(s console.Store, p printer) string {
	line := fmt.Sprintf("durability %s, %s on disk, cache %s", s.Durability, progress.Size(s.DiskBytes), progress.Size(s.CacheBytes))
	if asked := s.CacheHits + s.CacheMisses; asked > 0 {
		line += fmt.Sprintf(" with %.1f %% hits", 100*float64(s.CacheHits)/float64(asked))
	}
	if s.Fault != "" {
		line += ", " + p.bad(s.Fault)
	}
	return line
}

// slot is a node's number; a node that joins has none, and nobody knows that of one long dead.
func slot(n int) string {
	if n < 0 {
		return orDash("")
	}
	return fmt.Sprint(n)
}

func orDash(s string) string { return cmp.Or(s, "–") }
