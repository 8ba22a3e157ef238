package topology

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/decision"
	"kai/node/record"
)

// purgeTicks is the number of ticks between two looks for partitions with obsolete decisions.
const purgeTicks = 25

// purgeDecisions deletes the decisions of past epochs until ctx ends, in the partitions whose first member is this
// node. Repair purges the tombstones. See "Purging decisions" in node/internal/cluster/placement/DESIGN.md.
func (t *Topology) purgeDecisions(ctx context.Context) {
	purged := make([]uint32, t.o.Founding.Partitions) // the epoch at which each partition was last purged
	for beat.Sleep(ctx, purgeTicks*t.o.Tick) {
		for p := range ring.Partition(len(purged)) {
			c := t.o.Table.Configuration(p)
			due := c.Epoch > max(purged[p], 1) && len(c.Next) == 0 && c.Members[0] == t.o.Self
			if !due || !t.mayPurge(p) || ctx.Err() != nil {
				continue
			}
			if err := t.deleteDecisions(ctx, p, c.Epoch); err != nil {
				t.o.Logger.Debug("cannot delete the decisions of past moves", "partition", p, "error", err)
				continue
			}
			purged[p] = c.Epoch
		}
	}
}

// mayPurge reports whether p can be scanned without waiting.
func (t *Topology) mayPurge(p ring.Partition) bool {
	return t.o.Replica.Healthy() && !t.o.Replica.Unloaded(p) && !t.seen().Hung(t.o.Self)
}

var errPastDecisions = errors.New("the scan has passed the decisions")

// deleteDecisions deletes the decisions of p for epochs below current. It finds them by a scan, because recoveries skip
// epochs and earlier releases have kept every decision.
func (t *Topology) deleteDecisions(ctx context.Context, p ring.Partition, current uint32) error {
	var obsolete [][]byte
	prefix := []byte(decision.Prefix(p))
	err := t.o.Replica.Heads(p, prefix, func(key, head []byte, _ int) error {
		if !bytes.HasPrefix(key, prefix) {
			return errPastDecisions
		}
		epoch, ok := decision.Epoch(key)
		if dead, _ := record.Dead(head, 0); ok && !dead && epoch < current {
			obsolete = append(obsolete, bytes.Clone(key))
		}
		return nil
	})
	if err != nil && !errors.Is(err, errPastDecisions) {
		return err
	}
	session := t.o.Coordinator.Session()
	defer session.Close()
	for _, key := range obsolete {
		if err := ctx.Err(); err != nil {
			return err
		}
		var result [1]record.Result
		session.Execute([]record.Op{{Kind: record.Delete, Key: key}}, result[:])
		if status := result[0].Status; status != record.Deleted && status != record.NotFound {
			return fmt.Errorf("the deletion failed: %s", result[0].Detail)
		}
	}
	return nil
}
