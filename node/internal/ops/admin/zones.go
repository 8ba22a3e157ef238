package admin

import (
	"context"
	"slices"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replicas"
)

// WatchZones logs a warning each minute while a quorum depends on one zone, until ctx ends. The AWS module's alarm
// matches the start of the message and relies on its repetition.
func (a *Admin) WatchZones(ctx context.Context) error {
	for beat.Sleep(ctx, time.Minute) {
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

func (a *Admin) singleZoneQuorums(c *Cluster) (count int) {
	zones := map[ring.NodeID]string{}
	for _, info := range a.o.View().Nodes {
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
	return slices.ContainsFunc(members, func(id ring.NodeID) bool {
		outside := func(other ring.NodeID) bool { return zones[id] == "" || zones[other] != zones[id] }
		return replicas.Count(members, outside) < len(members)-1 && !replicas.ReadWrite.Met(quorum, members, outside)
	})
}
