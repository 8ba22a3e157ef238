package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"kai/backup"
	"kai/node"
	"kai/node/console"
	"kai/node/internal/cli/backupctl"
)

// confirmedRecoveryTimeout leaves nodes the time to wait for each unreadable sector, in case its error passes.
const confirmedRecoveryTimeout = 5 * time.Minute

func (a app) recoverCommand() *cobra.Command {
	var confirm string
	var noRestore, withoutBucket bool
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover from permanent quorum loss",
		Long: `Recover partitions that have no quorum because too many of their nodes have been down
for longer than KAI_REPLACE_AFTER. Without --confirm, list the partitions and the
possible data loss, and change nothing. A node that is cut off from the others also
reports them as down: in that case repair the network and do not recover.

With --confirm and the cluster name, each partition starts a new generation on its
surviving nodes, or empty if none survived, and then grows back to N replicas. Writes
and deletions that only the lost nodes had are lost. You must ensure that those nodes
never return; if they do, anything they acknowledged meanwhile is lost too. If their
disks are still readable, start them instead.

The command also covers the partitions of which any node's disk has lost records, if
no other replica can supply them. With --confirm, they serve what is left. Nodes
first wait until read errors have lasted 15s, so the default timeout is then 5m.

With --without-bucket, --confirm recovers nothing. It lets a restarted node serve that
waits for its bucket. You must ensure that no other cluster has replaced this one.

With continuous backup, the command then restores these partitions to the latest
recovery point. It needs the nodes' KAI_BACKUP_URL and KAI_BACKUP_KEY for that.

After a power failure with KAI_DURABILITY=interval, nodes do not vote, because their
last writes may be missing. If too few voting nodes remain, run this command with
--confirm against every non-voting node, then restart them. They resume with the data
they have.`,
		Example: `  kai recover
  kai recover --confirm kai`,
		Args: cobra.NoArgs,
	}
	q := a.newAsk(cmd, 30*time.Second)
	o := newOutput(cmd)
	cmd.Flags().StringVar(&confirm, "confirm", "", "cluster name (KAI_CLUSTER): recover and accept the data loss")
	cmd.Flags().BoolVar(&noRestore, "no-restore", false, "do not restore the partitions from the continuous backup")
	cmd.Flags().BoolVar(&withoutBucket, "without-bucket", false, "only let a node serve that waits for its bucket")
	cmd.RunE = a.withClient(q, func(ctx context.Context, client console.Client) error {
		if withoutBucket {
			return a.serveWithoutBucket(ctx, client, q, o, confirm)
		}
		a.showVerdict(ctx, client, q, o)
		var restore *backupctl.RecoveryRestore
		var err error
		if confirm != "" && !noRestore {
			if restore, err = a.planRecoveryRestore(ctx, q); err != nil {
				return err
			}
			defer restore.Close()
		}
		names, ask := askNames(ctx, client, q.timeout), client.Lost
		if confirm != "" {
			ask = func(ctx context.Context) (console.Recovery, error) { return client.Recover(ctx, confirm) }
		}
		timeout := q.timeout
		if confirm != "" && !cmd.Flags().Changed("timeout") {
			timeout = confirmedRecoveryTimeout
		}
		r, err := within(ctx, timeout, ask)
		if err != nil {
			return unanswered(restore.WithHint(err))
		}
		if !o.isJSON() {
			a.printer().named(names).recovery(r, confirm != "")
		}
		restored, restoreErr := restore.Run(ctx, r)
		if o.isJSON() {
			err = printJSON(a.stdout, shownRecovery{r, restored})
		} else if restored != nil {
			printRestore(a.printer(), *restored, console.RestoreMerge, false)
		}
		return cmp.Or(err, backupExit(restoreErr), recovered(r, confirm != ""))
	})
	return cmd
}

func (a app) serveWithoutBucket(ctx context.Context, client console.Client, q *ask, o *output, confirm string) error {
	if confirm == "" {
		return failed{exitUsage, errors.New("--without-bucket needs --confirm with the cluster's name")}
	}
	r, err := within(ctx, q.timeout, func(ctx context.Context) (console.Recovery, error) {
		return client.ServeWithoutBucket(ctx, confirm)
	})
	if err != nil {
		return unanswered(err)
	}
	if r.Refused != "" {
		return failed{exitFailure, errors.New("the node still waits: " + r.Refused)}
	}
	return a.printResult(o, r, func(p printer) {
		if r.Unconfirmed {
			p.line("node " + p.label(r.NodeID) + " will serve without its bucket; repeat this on each node that waits")
		} else {
			p.line("node " + p.label(r.NodeID) + " does not wait for its bucket, so nothing has changed")
		}
	})
}

// shownRecovery is the JSON output of recover.
type shownRecovery struct {
	console.Recovery
	Restore *backupctl.RestoreResult `json:"restore,omitempty"`
}

func (a app) planRecoveryRestore(ctx context.Context, q *ask) (*backupctl.RecoveryRestore, error) {
	ctl, err := a.backupController(q)
	if err != nil {
		return nil, err
	}
	restore, err := ctl.PlanRecovery(ctx, func() (*backup.Bucket, error) {
		config, err := node.Load(a.environ)
		if err != nil || config.BackupURL == "" {
			return nil, cmp.Or(err, errors.New("no bucket is configured"))
		}
		return openUsedBucket(ctx, config, config.BackupURL)
	})
	if errors.As(err, new(*backupctl.StatusError)) {
		return nil, unanswered(err)
	}
	if err != nil {
		return nil, failed{exitFailure, fmt.Errorf("nothing was recovered, because the continuous backup cannot be "+
			"read: %w; set KAI_BACKUP_URL and KAI_BACKUP_KEY as on the nodes, or pass --no-restore", err)}
	}
	return restore, nil
}

// recovered is nil if it is known that no lost partition is left.
func recovered(r console.Recovery, confirmed bool) error {
	if r.Unconfirmed {
		return failed{exitFailure, errors.New("the node still waits: repair its bucket or, only if no other cluster " +
			"has replaced this one, rerun with --confirm " + r.Cluster + " --without-bucket")}
	}
	left := 0
	if confirmed && !r.Restart {
		left = r.Pending
	}
	for _, p := range r.Partitions {
		if !p.Recovered {
			left++
		}
	}
	switch _, withoutQuorum := splitDamaged(r.Partitions); {
	case left == 0 && len(r.Unasked) > 0:
		return failed{exitFailure, fmt.Errorf("%s not answer, and may have damaged partitions: run the "+
			"command there too", number(len(r.Unasked), "node did", "nodes did"))}
	case left == 0 && r.Refused != "":
		return failed{exitFailure, errors.New("the node cannot determine which partitions are lost: " + r.Refused)}
	case left == 0:
		return nil
	case !confirmed && len(withoutQuorum) == 0:
		return failed{exitFailure, errors.New("nothing was recovered: rerun with --confirm " + r.Cluster)}
	case !confirmed:
		return failed{exitFailure, errors.New("nothing was recovered: restart the missing nodes or, only if their " +
			"disks are gone, rerun with --confirm " + r.Cluster)}
	}
	return failed{exitFailure, fmt.Errorf("%s not recovered", number(left, "partition was", "partitions were"))}
}

func (p printer) recovery(r console.Recovery, confirmed bool) {
	if r.Restart {
		p.line("node " + p.label(r.NodeID) + " will vote again after a restart; repeat this for every non-voting node before restarting any")
		return
	}
	if r.Unconfirmed {
		p.line("node " + p.label(r.NodeID) + " cannot read in its bucket whether its cluster has been replaced; " +
			"if it has, what this node acknowledges is lost")
		return
	}
	if len(r.Partitions) == 0 && r.Refused != "" {
		p.line("node " + p.label(r.NodeID) + " cannot determine which partitions are lost: " + r.Refused)
		return
	}
	p.pending(r)
	var damaged []console.LostPartition
	damaged, r.Partitions = splitDamaged(r.Partitions)
	p.damaged(r, damaged, confirmed)
	if len(r.Partitions) == 0 {
		if r.Pending == 0 && len(damaged) == 0 {
			p.line("no partition has lost its quorum")
		}
		return
	}
	groups := groupLost(r.Partitions)
	ids := []string{r.NodeID}
	for _, g := range groups {
		ids = append(ids, slices.Concat(g.Members, g.Next, g.New)...)
	}
	prefix := shorten(ids)
	short := func(id string) string { return label(prefix(id), p.names[id]) }
	var gone []string
	for i, g := range groups {
		if i > 0 {
			p.line("")
		}
		facts := [][2]string{{"partitions", fmt.Sprintf("%d: %s", len(g.numbers), ranges(g.numbers))}, {"members", p.holders(g.Members, g.LostPartition, short)}}
		if len(g.Next) > 0 {
			facts = append(facts, [2]string{"moving to", p.holders(g.Next, g.LostPartition, short)})
		}
		verdict := [2]string{"may be lost", p.bad(g.Loss)}
		facts = append(facts, verdict)
		switch {
		case g.Recovered:
			facts = append(facts, [2]string{"recovered", p.good(fmt.Sprintf("generation %d at %s", g.Generation, join(g.New, short)))})
		case g.Refused != "":
			facts = append(facts, [2]string{"blocked", p.bad(g.Refused)})
		default:
			facts = append(facts, [2]string{"would resume", fmt.Sprintf("in generation %d at %s", g.Generation+1, join(g.New, short))})
		}
		p.facts(facts)
		gone = append(gone, g.Gone...)
	}
	if confirmed {
		return
	}
	p.line("")
	if r.Refused != "" {
		p.line(p.bad("blocked: " + r.Refused))
		return
	}
	names := slices.Compact(slices.Sorted(slices.Values(gone)))
	p.line("If their disks are readable, restart these nodes and no data is lost: " + join(names, short) + " (kai ring has their addresses)")
	p.line("If they are running, they cannot reach node " + short(r.NodeID) + ": repair the network and do not recover")
	p.line("If they will never return:  kai recover --confirm " + r.Cluster)
}

func splitDamaged(all []console.LostPartition) (damaged, withoutQuorum []console.LostPartition) {
	for _, l := range all {
		if l.Damaged {
			damaged = append(damaged, l)
		} else {
			withoutQuorum = append(withoutQuorum, l)
		}
	}
	return damaged, withoutQuorum
}

// damaged prints the partitions of which the node's disk has lost records.
func (p printer) damaged(r console.Recovery, all []console.LostPartition, confirmed bool) {
	for _, g := range groupLost(all) {
		facts := [][2]string{
			{"partitions", fmt.Sprintf("%d: %s", len(g.numbers), ranges(g.numbers))},
			{"damaged on", p.label(cmp.Or(g.DamagedOn, r.NodeID))}, {"may be lost", p.bad(g.Loss)},
		}
		switch {
		case g.Recovered:
			facts = append(facts, [2]string{"recovered", p.good("they serve what is left")})
		case g.Refused != "":
			facts = append(facts, [2]string{"blocked", p.bad(g.Refused)})
		case !confirmed:
			facts = append(facts, [2]string{"to accept that", "kai recover --confirm " + r.Cluster})
		}
		if g.RestoreCommand != "" && g.Refused == "" {
			facts = append(facts, [2]string{"to restore each", g.RestoreCommand})
		}
		p.facts(facts)
	}
	if len(r.Unasked) > 0 {
		p.line("these nodes did not say whether they have damaged partitions; run the command there too: " +
			join(r.Unasked, p.label))
	}
}

// pending prints the partitions and nodes for which it is too early to recover.
func (p printer) pending(r console.Recovery) {
	if r.Pending > 0 {
		p.line(p.bad(number(r.Pending, "partition has", "partitions have") +
			" no quorum, and cannot be recovered while these nodes may return:"))
	}
	for _, n := range r.Awaited {
		wait := time.Duration(n.SecondsLeft) * time.Second
		p.line(fmt.Sprintf("  %s %s counts as lost in %s (KAI_REPLACE_AFTER)", p.label(n.ID), n.PeerAddr, wait))
	}
	if len(r.Awaited) > 0 {
		p.line("Restart them if their disks are intact. Otherwise wait, then run kai recover again.")
	}
}

// holders lists nodes with their states.
func (p printer) holders(ids []string, l console.LostPartition, short func(string) string) string {
	return join(ids, func(id string) string {
		switch {
		case slices.Contains(l.Survivors, id):
			return short(id) + " " + p.good("alive")
		case slices.Contains(l.Gone, id):
			return short(id) + " " + p.bad("gone")
		}
		return short(id) + " away"
	})
}

func join(ids []string, short func(string) string) string {
	var all []string
	for _, id := range ids {
		all = append(all, short(id))
	}
	return strings.Join(all, ", ")
}

// lostGroup is partitions of which the same is to be said.
type lostGroup struct {
	console.LostPartition
	numbers []int
}

func groupLost(all []console.LostPartition) []*lostGroup {
	var groups []*lostGroup
	at := map[string]*lostGroup{}
	for _, l := range all {
		sorted := func(ids []string) []string { return slices.Sorted(slices.Values(ids)) }
		key := fmt.Sprint(sorted(l.Members), sorted(l.Next), sorted(l.New), sorted(l.Gone), sorted(l.Survivors),
			l.Loss, l.Refused, l.Recovered, l.Generation, l.DamagedOn)
		if at[key] == nil {
			at[key] = &lostGroup{LostPartition: l}
			groups = append(groups, at[key])
		}
		at[key].numbers = append(at[key].numbers, l.Partition)
	}
	return groups
}

// shownRanges is how many ranges of numbers are written out.
const shownRanges = 12

// ranges writes ascending numbers as 1–4, 7, 9–12.
func ranges(numbers []int) string {
	var all []string
	for i := 0; i < len(numbers); {
		j := i
		for j+1 < len(numbers) && numbers[j+1] == numbers[j]+1 {
			j++
		}
		if len(all) == shownRanges {
			all = append(all, fmt.Sprintf("… (%d more; -o json lists all)", len(numbers)-i))
			break
		}
		text := strconv.Itoa(numbers[i])
		if j > i {
			text += "–" + strconv.Itoa(numbers[j])
		}
		all = append(all, text)
		i = j + 1
	}
	return strings.Join(all, ", ")
}
