package node

import (
	"context"
	"fmt"
	"net"
	"time"

	"kai/discovery"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/bootstrap"
	"kai/node/internal/data/topology"
	"kai/node/internal/data/upgrade"
	"kai/node/internal/host/datadir"
	"kai/node/membership"
	"kai/node/record"
	"kai/node/replica"
	"kai/node/ring"
)

// identify loads the node's identity, zone, clock fence and membership from the data directory.
func (n *node) identify(ctx context.Context) (err error) {
	if n.id, err = datadir.OpenIdentity(n.cfg.DataDir); err != nil {
		return err
	}
	n.log = n.log.With("self", string(n.id.Node))
	n.cfg.Zone, n.place, err = n.id.ResolveZone(ctx, n.cfg.Zone, n.cfg.Discovery, n.log)
	if err != nil && ctx.Err() == nil {
		return err
	}
	if n.fence, err = replica.OpenFence(n.store, time.Now); err != nil {
		return err
	}
	if until := record.NewStamp(n.fence.Boot(), 0).Time(); time.Until(until) > replica.MaxLead {
		n.log.Warn("this node's clock was ahead, so it refuses writes from nodes with correct clocks for now; "+
			"to avoid the wait, replace it with an empty node", "until", until)
	}
	if n.membership, err = n.newMembership(); err != nil {
		return err
	}
	if f, ok := n.membership.Founded(); ok {
		// Announce the slot from the first message on, but not before the initial snapshot is loaded: planning waits
		// for every node that has a slot. Errors recur, and are reported, when the data path opens.
		loaded, _ := bootstrap.Loaded(n.store, f, n.id.Node)
		if slot, err := topology.StoredSlot(n.store, f, n.id.Node); err == nil && loaded && slot != topology.NoSlot {
			n.membership.SetSlot(slot)
		}
	}
	return nil
}

func (n *node) newMembership() (*membership.Membership, error) {
	cfg, keys := n.cfg, n.trust.Gossip
	finder, err := discovery.Parse(cfg.Discovery)
	if err != nil {
		return nil, fmt.Errorf("KAI_DISCOVERY: %w", err)
	}
	advertise, err := net.ResolveTCPAddr("tcp", cfg.GossipAddr())
	if err != nil {
		return nil, fmt.Errorf("KAI_ADVERTISE: %w; use an IP address, or a name that this machine can resolve", err)
	}
	o := membership.Options{
		Self: ring.NodeInfo{
			Node: ring.Node{ID: n.id.Node, Zone: cfg.Zone}, PeerAddr: cfg.PeerAddr(), AdminAddr: cfg.AdminAddr(),
			Version: n.opts.Version, Boot: n.id.Boot, Process: n.id.Process, Weight: cfg.Weight,
			ClientAddr:        cfg.ClientAddr(),
			MaxClusterVersion: uint8(upgrade.Latest), HoldClusterVersion: uint8(cfg.HoldClusterVersion),
		},
		Bind: cfg.GossipListen.String(), Sockets: n.opts.Listeners.Gossip, Advertise: advertise.String(),
		Cluster: cfg.Cluster, Quorum: cfg.Quorum, Partitions: cfg.Partitions, VNodes: cfg.VNodes,
		Store: datadir.FoundingStore(cfg.DataDir), Expect: cfg.BootstrapExpect,
		Backup: archive.Tag(bucketOptions(cfg)), Logger: n.log,
		Keys: keys.Keys, AcceptPlaintext: keys.AcceptPlaintext, SendPlaintext: keys.SendPlaintext,
	}
	if n.bucket != nil {
		o.Registry = n.registry()
	}
	if cfg.Discovery != "" {
		o.Find = func(ctx context.Context) (addrs []string, err error) {
			peers, err := finder.Peers(ctx)
			for _, p := range peers {
				addrs = append(addrs, p.Addr)
			}
			return addrs, err
		}
	}
	return membership.New(o)
}
