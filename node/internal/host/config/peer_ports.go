package config

import (
	"net/netip"

	"kai/node/internal/host/datadir"
)

// RestrictPeerPorts returns the settings with which a node may start. Whoever reaches an unprotected peer or gossip
// port can take all data, so without a credential those ports stay on loopback. For a node that is meant to have
// peers, that would cut it off, and the result is an *Error instead. It changes nothing on disk.
//
// Load does not do this, because commands load the same settings and open no port.
func RestrictPeerPorts(c Config) (Config, error) {
	onLoopback := c.PeerListen.IP().IsLoopback() && c.GossipListen.IP().IsLoopback()
	if onLoopback || c.HasClusterCredential() || c.ClusterTLSMode == ClusterTLSOff {
		return c, nil
	}
	if why := whyPeersAreExpected(c); why != "" {
		return c, &Error{[]Fault{{
			Variable: "KAI_CLUSTER_SECRET",
			Problem:  "is needed beyond loopback, or anyone who can connect could join and take all data (" + why + ")",
			Fix: "for a new cluster, give all nodes the same output of kai keygen. If other nodes already run " +
				"without it, also set KAI_CLUSTER_TLS_MODE=accept, and continue with send and require " +
				"(docs/security-cluster.md). To stay unprotected, set KAI_CLUSTER_TLS_MODE=off",
		}}}
	}
	for _, l := range []*ListenAddr{&c.PeerListen, &c.GossipListen} {
		if l.IP().IsUnspecified() {
			*l = MakeListenAddr(netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), l.Port()))
		}
	}
	return c, nil
}

// whyPeersAreExpected returns the evidence that a node is not meant to be alone, or "".
func whyPeersAreExpected(c Config) string {
	switch {
	case c.Discovery != "":
		return "KAI_DISCOVERY is set"
	case isSpecific(c.PeerListen.IP()) || isSpecific(c.GossipListen.IP()):
		return "KAI_PEER_LISTEN or KAI_GOSSIP_LISTEN names an address"
	case c.Advertise != "" && !c.advertiseResolved:
		return "KAI_ADVERTISE is set"
	case datadir.MayHavePeers(c.DataDir): // a seed, which the others find
		return "the node in KAI_DATA_DIR may have peers"
	}
	return ""
}
