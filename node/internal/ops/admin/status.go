package admin

import (
	"fmt"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/slow"
	"kai/node/internal/cluster/timekeeper"
	"kai/node/internal/cluster/topology"
	"kai/node/internal/lifecycle"
)

// Status implements web.Source. While partitions move, it asks the other nodes for their progress.
func (a *Admin) Status() console.Status {
	st := a.LocalStatus()
	if c := a.cluster.Load(); c != nil {
		st.Transfer = c.Topology.Transfer()
	}
	return st
}

// LocalStatus is Status without the transfer progress. It never blocks.
func (a *Admin) LocalStatus() console.Status {
	life, c := a.o.Lifecycle.Status(), a.cluster.Load()
	st := console.Status{
		NodeID: string(a.o.Self), Version: a.o.Version, Started: a.o.Started, Now: a.o.Now().UTC(),
		Lifecycle: life.Lifecycle, Ready: life.Ready, Reasons: life.Reasons,
		Cluster: a.describeCluster(c), Draining: a.o.Draining(), Store: a.storeStatus(life), Links: a.o.Links(),
	}
	if t := a.o.ClusterTime(); t.Sub(st.Now).Abs() > timekeeper.Bound && c != nil {
		st.ClusterTime = t.UTC()
	}
	a.o.Refusals(func(cause, fix string, count uint64) {
		if count > 0 {
			st.Refusals = append(st.Refusals, console.RefusalCount{Cause: cause, Count: count, Fix: fix})
		}
	})
	if c == nil {
		st.Nodes = topology.NodeRows(a.o.View().Nodes)
		return st
	}
	c.Topology.FillStatus(&st)
	slowNodes := slow.Nodes(a.o.View())
	for i := range st.Nodes {
		st.Nodes[i].Slow = slowNodes[ring.NodeID(st.Nodes[i].ID)]
	}
	st.SingleZoneQuorum = a.singleZoneQuorums(c)
	st.Backup = c.Backup()
	if c.Version != nil {
		st.ClusterVersion = c.Version()
	}
	if c.Loading != nil {
		st.Loading = c.Loading()
	}
	return st
}

func (a *Admin) describeCluster(c *Cluster) console.Cluster {
	if c == nil {
		configured := a.o.Configured
		configured.Founding = a.o.Lifecycle.Bootstrap()
		return configured
	}
	f := c.Founding
	return console.Cluster{
		ID: f.ClusterID, Name: f.Name, Generation: f.Generation, Founding: lifecycle.Bootstrapped,
		Quorum: f.Quorum.String(), Partitions: f.Partitions, VNodes: f.VNodes,
	}
}

func (a *Admin) storeStatus(life lifecycle.Status) console.Store {
	s := a.o.StoreStats()
	st := console.Store{
		Durability: a.o.Durability, CacheBytes: a.o.CacheBytes, DiskBytes: a.o.DataBytes(),
		CacheHits: uint64(s.Hits), CacheMisses: uint64(s.Misses),
	}
	switch {
	case life.DiskFailure != nil:
		st.Fault = life.DiskFailure.Error()
	case life.DiskHang > 0:
		st.Fault = fmt.Sprintf("the disk has not answered for %s: writes wait, and the other replicas continue",
			life.DiskHang)
	case life.DiskFull:
		st.Fault = "the disk is nearly full: writes are refused until there is space"
	}
	return st
}
