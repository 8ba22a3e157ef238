package admin

import (
	"context"
	"time"

	"kai/node/internal/data/cluster"
	"kai/node/ring"
)

// WatchZones logs a warning each minute while a quorum depends on one zone, until ctx ends. The AWS module's alarm
// matches the start of the message and relies on its repetition.
func (a *Admin) WatchZones(ctx context.Context) error {
	for cluster.Sleep(ctx, time.Minute) {
		c := a.cluster.Load()
		if c == nil {
			continue
		}
		if count := a.singleZoneQuorums(c); count > 0 {
			a.o.Logger.Warn("quorum depends on a single zone; run nodes in at least three zones", "partitions", count)
		}
	}
	return nil
}

func (a *Admin) singleZoneQuorums(c *attachment) (count int) {
	zones := map[ring.NodeID]string{}
	for _, info := range a.o.Membership.View().Nodes {
		zones[info.ID] = info.Zone
	}
	for _, conf := range cluster.Configurations(c.Table) {
		if dependsOnOneZone(conf.Members, zones, c.Founding.Quorum) {
			count++
		}
	}
	return count
}

// dependsOnOneZone reports whether several members share a zone and the rest cannot form a quorum. A quorum that
// needs every member is not reported if they are in different zones, since no placement could improve on that.
func dependsOnOneZone(members []ring.NodeID, zones map[ring.NodeID]string, quorum ring.Quorum) bool {
	q := quorum.For(len(members))
	for _, id := range members {
		sharing := 0
		for _, other := range members {
			if zones[id] != "" && zones[other] == zones[id] {
				sharing++
			}
		}
		if sharing > 1 && len(members)-sharing < max(q.R, q.W) {
			return true
		}
	}
	return false
}
