package admin

import (
	"fmt"
	"time"

	"kai/node/internal/data/topology"
	"kai/node/internal/ops/api"
	"kai/node/store"
)

// Status implements console.Source. While partitions move, it asks the other nodes for their progress.
func (a *Admin) Status() api.Status {
	st := a.LocalStatus()
	if c := a.cluster.Load(); c != nil {
		st.Transfer = c.Topology.Transfer()
	}
	return st
}

// LocalStatus is Status without the transfer progress. It never blocks.
func (a *Admin) LocalStatus() api.Status {
	c := a.cluster.Load()
	st := api.Status{
		NodeID: string(a.o.Self), Version: a.o.Version, Started: a.o.Started, Now: time.Now().UTC(),
		Cluster: a.describeCluster(c), Draining: a.o.Drain.Draining(), Store: a.storeStatus(), Links: a.o.Links(),
	}
	a.o.Refusals(func(cause, fix string, count uint64) {
		if count > 0 {
			st.Refusals = append(st.Refusals, api.RefusalCount{Cause: cause, Count: count, Fix: fix})
		}
	})
	if c == nil {
		st.Nodes = topology.NodeRows(a.o.Membership.View().Nodes)
		return st
	}
	c.Topology.FillStatus(&st)
	st.SingleZoneQuorum = a.singleZoneQuorums(c)
	st.Backup = c.Backup()
	if c.Version != nil {
		st.ClusterVersion = c.Version()
	}
	return st
}

// bootstrapped is the value of Cluster.Founding that scripts wait for.
const bootstrapped = "founded"

func (a *Admin) describeCluster(c *attachment) api.Cluster {
	if c == nil {
		configured := a.o.Configured
		configured.Founding = a.bootstrapProgress()
		return configured
	}
	f := c.Founding
	return api.Cluster{
		ID: f.ClusterID, Name: f.Name, Generation: f.Generation, Founding: bootstrapped,
		Quorum: f.Quorum.String(), Partitions: f.Partitions, VNodes: f.VNodes,
	}
}

func (a *Admin) bootstrapProgress() string {
	if progress := a.loading.Load(); progress != nil {
		return bootstrapped + "; this node " + *progress
	}
	alive := 0
	for _, node := range a.o.Membership.View().Nodes {
		if node.Alive {
			alive++
		}
	}
	if alive < a.o.Expect {
		return fmt.Sprintf("waiting for %d nodes, %d are here", a.o.Expect, alive)
	}
	return "bootstrapping: all expected nodes are present"
}

func (a *Admin) storeStatus() api.Store {
	s := a.o.Store.Stats()
	st := api.Store{
		Durability: a.o.Durability, CacheBytes: a.o.CacheBytes, DiskBytes: a.o.DataBytes(),
		CacheHits: uint64(s.Hits), CacheMisses: uint64(s.Misses),
	}
	switch err := a.o.Store.Failure(); {
	case err != nil:
		st.Fault = err.Error()
	case s.Waiting >= store.DiskHangs:
		st.Fault = fmt.Sprintf("the disk has not answered for %s: writes wait, and the other replicas continue",
			s.Waiting.Round(time.Second))
	case s.Full:
		st.Fault = "the disk is nearly full: writes are refused until there is space"
	}
	return st
}
