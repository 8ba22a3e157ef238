package topology

import (
	"context"
	"fmt"
	"slices"

	"kai/node/internal/contract/api"
	"kai/node/internal/contract/damage"
	"kai/node/ring"
)

// Healer repairs the partitions that this node's disk has damaged. *repair.Repairer implements it.
type Healer interface {
	Damaged() []damage.Report
	AcceptLoss(ctx context.Context, p ring.Partition, quorum ring.Quorum) error
}

// Operated is a Topology as operators see it. Its recovery also covers the damaged partitions that repair cannot
// complete, which an unattended recovery must leave alone.
type Operated struct {
	*Topology
	Healer Healer
	// RestoreCommand returns the command that restores a partition from the newest snapshot, or nothing.
	RestoreCommand func(ring.Partition) string
}

// damaged returns a row for each such partition.
func (t Operated) damaged() (rows []api.LostPartition) {
	alive, gone := t.liveness()
	for _, d := range t.Healer.Damaged() {
		if d.Obstacle == nil {
			continue
		}
		c := t.o.Table.Configuration(d.Partition)
		row := api.LostPartition{
			Partition: int(d.Partition), Epoch: c.Epoch, Generation: int(ring.Generation(c.Epoch)),
			Members: idStrings(c.Members), Next: idStrings(c.Next), New: idStrings(c.Members),
			Damaged: true, Loss: "the records that this node's disk has lost and no reachable replica has",
			RestoreCommand: t.RestoreCommand(d.Partition),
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
		rows = append(rows, row)
	}
	return rows
}

// Lost reports what Recover would do, and changes nothing.
func (t Operated) Lost() api.Recovery {
	r := t.preview(t.silentNodes(context.Background()))
	r.Partitions = append(append([]api.LostPartition{}, t.damaged()...), r.Partitions...)
	return r
}

// Recover accepts the loss in the damaged partitions, and then recovers those without a quorum.
func (t Operated) Recover(ctx context.Context) (api.Recovery, error) {
	rows := []api.LostPartition{}
	if t.checkCanRecover() == nil {
		rows = append(rows, t.damaged()...)
	}
	for i := range rows {
		row := &rows[i]
		if row.Refused != "" {
			continue
		}
		if err := t.Healer.AcceptLoss(ctx, ring.Partition(row.Partition), t.o.Founding.Quorum); err != nil {
			row.Refused = err.Error()
			continue
		}
		row.Recovered = true
		t.o.Logger.Warn("a damaged partition serves again; the records that only this disk had are lost",
			"partition", row.Partition, "restore", row.RestoreCommand)
	}
	r, err := t.Topology.Recover(ctx)
	r.Partitions = append(rows, r.Partitions...)
	return r, err
}
