package member

import (
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/load"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/cluster/topology"
	"kai/node/internal/cluster/upgrade"
)

// MembershipOptions returns the options of the Membership that completes o, apart from its network, its discovery and
// the store of its bootstrap state.
func (m *Member) MembershipOptions(o Options) membership.Options {
	o.Bucket = m.withClock(o.Bucket)
	cfg, id, keys := o.Config, o.Identity, o.Links.Trust.Gossip
	options := membership.Options{
		Self: ring.NodeInfo{
			Node: ring.Node{ID: id.Node, Zone: cfg.Zone}, PeerAddr: cfg.PeerAddr(), AdminAddr: cfg.AdminAddr(),
			Version: o.Version, Boot: id.Boot, Process: id.Process, Weight: cfg.Weight, ClientAddr: cfg.ClientAddr(),
			MaxClusterVersion: uint8(upgrade.Latest), HoldClusterVersion: uint8(cfg.HoldClusterVersion),
		},
		MinClusterVersion: uint8(upgrade.Oldest),
		Cluster:           cfg.Cluster, Quorum: cfg.Quorum, Partitions: cfg.Partitions, VNodes: cfg.VNodes,
		Expect: cfg.BootstrapExpect, RequireData: cfg.RequireData, Backup: archive.Tag(BucketOptions(cfg)),
		Logger: o.Logger, Announce: m.announceGeneration, Hear: m.hearGeneration, Repeats: id.Repeats,
		Keys: keys.Keys, AcceptPlaintext: keys.AcceptPlaintext, SendPlaintext: keys.SendPlaintext,
	}
	if o.Bucket != nil {
		options.Registry = newRememberingRegistry(m.registry(o), o)
	}
	return options
}

// registry takes the options because membership needs it before Assemble.
func (m *Member) registry(o Options) generation.Registry {
	r := generation.Registry{
		Bucket: o.Bucket.Get, Name: o.Config.Cluster, Reopen: o.Bucket.Reopen, Replicas: o.Config.Quorum.N,
		Room: func() int64 { return o.Usage().Room }, Last: &m.newest,
		SetAside: func() int64 { return o.Usage().SetAside },
	}
	if o.Tune != nil {
		o.Tune(&r)
	}
	return r
}

// announceSlot gossips the slot from the first message on, but not before the initial snapshot is loaded: planning
// waits for every node that has a slot. Errors recur, and are reported, when the data path opens.
func (m *Member) announceSlot() {
	f, ok := m.membership.Founded()
	if !ok {
		return
	}
	loaded, _ := load.Loaded(m.store, f, m.self)
	if slot, err := topology.StoredSlot(m.store, f, m.self); err == nil && loaded && slot != topology.NoSlot {
		m.membership.SetSlot(slot)
	}
}
