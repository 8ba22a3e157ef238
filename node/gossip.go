package node

import (
	"context"
	"fmt"
	"log/slog"
	"net"

	"kai/discovery"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/cluster/upgrade"
	"kai/node/internal/host/datadir"
	"kai/node/internal/lifecycle"
	"kai/node/internal/member"
)

// refuseOldMembers fails if a running member of the node's cluster is too old for this build. It precedes every write
// to the data directory, so that the earlier release can still use that.
func (n *node) refuseOldMembers(ctx context.Context) error {
	cfg, keys := n.cfg, n.trust.Gossip
	finder, err := discovery.Parse(cfg.Discovery)
	if err != nil || cfg.Discovery == "" {
		return nil // newMembership reports the error
	}
	clusterID := ""
	if state, err := datadir.FoundingStore(cfg.DataDir).Load(); err == nil && state.Founded != nil {
		clusterID = state.Founded.ClusterID
	} else if cfg.BackupURL != "" {
		// The old nodes may be those of a generation that has ended. Membership asks the bucket, and then decides.
		return nil
	}
	n.currentCluster, err = membership.Probe(ctx, membership.Options{
		Cluster: cfg.Cluster, MinClusterVersion: uint8(upgrade.Oldest), Find: addresses(finder),
		Advertise: cfg.GossipAddr(), Keys: keys.Keys, AcceptPlaintext: keys.AcceptPlaintext,
		SendPlaintext: keys.SendPlaintext,
	}, clusterID)
	return err
}

// identify loads the node's identity and zone from the data directory, and chooses its name.
func (n *node) identify(ctx context.Context) (err error) {
	if lifecycle.HasBeenReady(n.store) {
		if err := datadir.CheckFounded(n.cfg.DataDir); err != nil {
			return err
		}
	}
	if n.id, err = datadir.OpenIdentity(n.cfg.DataDir); err != nil {
		return err
	}
	n.log = slog.New(namingHandler{Handler: n.log.Handler(), names: &n.names}).With("self", string(n.id.Node))
	n.cfg.Zone, n.place, err = n.id.ResolveZone(ctx, n.cfg.Zone, n.cfg.Discovery, n.log)
	n.name = chooseName(n.opts.Hostname, n.place)
	n.log = n.log.With("self_name", n.name)
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (n *node) newMembership(parts member.Options) (*membership.Membership, error) {
	cfg := n.cfg
	finder, err := discovery.Parse(cfg.Discovery)
	if err != nil {
		return nil, fmt.Errorf("KAI_DISCOVERY: %w", err)
	}
	advertise, err := net.ResolveTCPAddr("tcp", cfg.GossipAddr())
	if err != nil {
		return nil, fmt.Errorf("KAI_ADVERTISE: %w; use an IP address, or a name that this machine can resolve", err)
	}
	n.gossipIP = advertise.AddrPort().Addr().Unmap()
	o := n.MembershipOptions(parts)
	o.Bind, o.Sockets, o.Advertise = cfg.GossipListen.String(), n.opts.Listeners.Gossip, advertise.String()
	o.Self.Name, o.Current = n.name, n.currentCluster
	o.Store = n.WatchFounding(datadir.FoundingStore(cfg.DataDir))
	o.Starts = datadir.StartsFile(cfg.DataDir)
	if cfg.Discovery != "" {
		o.Find = addresses(finder)
	}
	return membership.New(o)
}

// addresses adapts a finder. It returns nil for none.
func addresses(finder discovery.Finder) func(context.Context) ([]string, error) {
	if finder == nil {
		return nil
	}
	return func(ctx context.Context) (addrs []string, err error) {
		peers, err := finder.Peers(ctx)
		for _, p := range peers {
			addrs = append(addrs, p.Addr)
		}
		return addrs, err
	}
}
