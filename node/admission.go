package node

import (
	"kai/node/internal/data/admission"
	"kai/node/internal/host/limits"
	"kai/node/quorum"
)

// planMemory divides the node's memory. From here on n.cfg has the limit and the cache size that are in effect.
func (n *node) planMemory() {
	cache := int64(limits.DeriveCache)
	if n.cfg.CacheIsSet() {
		cache = int64(n.cfg.CacheBytes)
	}
	n.budget = limits.NewBudget(int64(n.cfg.MemoryLimit), cache)
	n.budget.Apply(n.log)
	n.cfg = n.cfg.WithMemory(Bytes(n.budget.Limit), Bytes(n.budget.Cache))
}

// newAdmission puts admission control in front of the keyspace.
func (n *node) newAdmission() *admission.Controller {
	return admission.New(admission.Options{
		Store: n.keys, WindowBytes: n.budget.Window(), ReplyBytes: n.budget.Replies,
		RequestTimeout: n.cfg.RequestTimeout,
		Pressure: func(key []byte) quorum.Pressure {
			if d := n.data.Load(); d != nil {
				return d.coordinator.Pressure(key)
			}
			return quorum.NoQuorum
		},
	})
}
