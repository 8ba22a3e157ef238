package topology

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/storage/damage"
)

// Healer repairs the partitions that this node's disk has damaged. *repair.Repairer implements it.
type Healer interface {
	Damaged() []damage.Report
	AcceptLoss(ctx context.Context, p ring.Partition, quorum ring.Quorum) error
}

// Operated is a Topology as operators see it. Its recovery also covers the damaged partitions that repair cannot
// complete, on whichever node. An unattended recovery must leave those alone.
type Operated struct {
	*Topology
	Healer  Healer
	Queries *query.Service
	// RestoreCommand returns the command that restores a partition from the newest snapshot, or nothing.
	RestoreCommand func(ring.Partition) string
}

// The topics of the queries for the partitions that a node cannot repair, and for accepting the loss in one of them.
const topicDamaged, topicAcceptLoss = "damaged", "accept-loss"

// stuckPartition is a partition that a node's repair has failed to complete.
type stuckPartition struct {
	Partition ring.Partition `json:"p"`
}

// AnswerQueries lets operators ask other nodes about this one's damage.
func (t Operated) AnswerQueries() {
	query.Handle(t.Queries, topicDamaged, func(context.Context, struct{}) (damage.Set, error) { return t.stuck(), nil })
	query.Handle(t.Queries, topicAcceptLoss, func(ctx context.Context, q stuckPartition) (struct{}, error) {
		return struct{}{}, t.acceptOwnLoss(ctx, q.Partition)
	})
}

// acceptOwnLoss returns this node's replica of p to service, unless its own view of the cluster forbids that.
func (t Operated) acceptOwnLoss(ctx context.Context, p ring.Partition) error {
	if err := t.checkCanRecover(); err != nil || !t.stuck().Has(p) { // repair may have been first
		return err
	}
	if refusal := t.damagedRow(t.o.Self, p).Refused; refusal != "" {
		return errors.New(refusal)
	}
	if err := t.Healer.AcceptLoss(ctx, p, t.o.Founding.Quorum); err != nil {
		return err
	}
	t.o.Logger.Warn("a damaged partition serves again; the records that only this disk had are lost",
		"partition", p, "restore", t.RestoreCommand(p))
	return nil
}

func (t Operated) stuck() (partitions damage.Set) {
	for _, d := range t.Healer.Damaged() {
		if d.Obstacle != nil {
			partitions.Add(d.Partition)
		}
	}
	return partitions
}

// damaged returns a row for each replica that its node cannot repair, and the nodes that have not said.
func (t Operated) damaged(ctx context.Context) (rows []console.LostPartition, unasked []string) {
	rows = []console.LostPartition{}
	for _, a := range query.AskAll[damage.Set](ctx, t.Queries, topicDamaged, struct{}{}) {
		if a.Err != nil {
			unasked = append(unasked, string(a.Node))
		}
		for p := range ring.Partition(t.o.Founding.Partitions) {
			if a.Value.Has(p) {
				rows = append(rows, t.damagedRow(a.Node, p))
			}
		}
	}
	return rows, unasked
}

func (t Operated) damagedRow(node ring.NodeID, p ring.Partition) console.LostPartition {
	alive, gone := t.liveness()
	c := t.o.Table.Configuration(p)
	row := console.LostPartition{
		Partition: int(p), Epoch: c.Epoch, Generation: int(ring.Recoveries(c.Epoch)),
		Members: idStrings(c.Members), Next: idStrings(c.Next), New: idStrings(c.Members),
		Damaged: true, DamagedOn: string(node), RestoreCommand: t.RestoreCommand(p),
		Loss: "the records that this node's disk has lost and no reachable replica has",
	}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(c.Members, c.Next)))) {
		switch {
		case alive(id):
			row.Survivors = append(row.Survivors, string(id))
		case gone(id):
			row.Gone = append(row.Gone, string(id))
		default:
			row.Awaited = append(row.Awaited, string(id))
			row.Refused = fmt.Sprintf("node %s has been down for less than KAI_REPLACE_AFTER, and may come back "+
				"with the records", id)
		}
	}
	return row
}

// Lost reports what Recover would do, and changes nothing.
func (t Operated) Lost() console.Recovery {
	r := t.preview(t.silentNodes(context.Background()))
	rows, unasked := t.damaged(context.Background())
	r.Partitions, r.Unasked = append(rows, r.Partitions...), unasked
	return r
}

// Recover accepts the loss in the damaged partitions, and then recovers those without a quorum.
func (t Operated) Recover(ctx context.Context) (console.Recovery, error) {
	rows, unasked := []console.LostPartition{}, []string(nil)
	if t.checkCanRecover() == nil {
		rows, unasked = t.damaged(ctx)
	}
	for i := range rows {
		row := &rows[i]
		if row.Refused != "" {
			continue
		}
		if err := t.acceptLoss(ctx, ring.NodeID(row.DamagedOn), ring.Partition(row.Partition)); err != nil {
			row.Refused = err.Error()
			continue
		}
		row.Recovered = true
	}
	r, err := t.Topology.Recover(ctx)
	r.Partitions, r.Unasked = append(rows, r.Partitions...), unasked
	return r, err
}

// acceptLoss has a node give up what it lacks of p.
func (t Operated) acceptLoss(ctx context.Context, node ring.NodeID, p ring.Partition) error {
	if node == t.o.Self { // a query has a time limit
		return t.acceptOwnLoss(ctx, p)
	}
	ctx, cancel := context.WithTimeout(ctx, query.MaxTimeout)
	defer cancel()
	if _, err := query.Ask[struct{}](ctx, t.Queries, node, topicAcceptLoss, stuckPartition{p}); err != nil {
		return fmt.Errorf("%w; repeat the command on node %s", err, node)
	}
	return nil
}
