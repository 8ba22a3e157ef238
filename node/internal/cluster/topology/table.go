package topology

import (
	"fmt"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/replication/replica"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
)

// LoadConfigurations returns each partition's stored configuration, or its initial one if none is stored.
func LoadConfigurations(meta cluster.Meta, initial []ring.Configuration) ([]ring.Configuration, error) {
	all := slices.Clone(initial)
	for p := range all {
		stored, err := meta.Meta(replica.ConfigurationName(ring.Partition(p)))
		if err == nil && stored != nil {
			all[p], err = placement.DecodeConfiguration(stored)
		}
		if err != nil {
			return nil, fmt.Errorf("load the configuration of partition %d: %w", p, err)
		}
	}
	return all, nil
}

// Adopt passes c to the local replica, which makes it durable before the table changes. It does not wait.
func Adopt(local placement.Replica, p ring.Partition, c ring.Configuration) {
	replicas.Tell(local, message.Request{Kind: message.Configure, Partition: p, Configuration: c})
}

// SoleReplica reports whether no partition has a current or incoming replica other than self.
func SoleReplica(all []ring.Configuration, self ring.NodeID) bool {
	return !slices.ContainsFunc(all, func(c ring.Configuration) bool {
		return len(c.Members) != 1 || c.Members[0] != self || len(c.Next) > 0
	})
}
