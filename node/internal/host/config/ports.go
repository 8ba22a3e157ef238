package config

// Port says how one of a node's ports is protected. It converts to console.PortSecurity, which documents the fields.
type Port struct {
	Name, Listen                  string
	Exposed, Protected, Encrypted bool
	Problem, Fix                  string
}

// Ports describes the client, peer, gossip and admin ports. A port in a migration mode is not protected.
func (c Config) Ports() []Port {
	return []Port{
		c.clientPort().at("client", c.Listen), c.peerPort().at("peer", c.PeerListen),
		c.gossipPort().at("gossip", c.GossipListen), c.adminPort().at("admin", c.AdminListen),
	}
}

func (p Port) at(name string, listen ListenAddr) Port {
	p.Name, p.Listen, p.Exposed = name, listen.String(), !listen.socketOnly() && !listen.IP().IsLoopback()
	if !p.Exposed {
		p.Problem, p.Fix = "", ""
	}
	return p
}

func (c Config) clientPort() Port {
	const open = "anyone who can connect can read and write every key"
	p := Port{Encrypted: c.TLSCertFile != "" && !c.TLSMode.Optional()}
	p.Protected = c.AuthFile != "" && !c.AuthMode.Optional() ||
		p.Encrypted && c.TLSClientCAFile != "" && !c.TLSClientCertMode.Optional()
	switch {
	case p.Protected && p.Encrypted:
	case p.Protected && c.TLSCertFile != "":
		p.Problem, p.Fix = "clients may still send passwords and data in plaintext", "set KAI_TLS_MODE=required"
	case p.Protected:
		p.Problem, p.Fix = "passwords and data travel in plaintext", "set KAI_TLS_CERT_FILE and KAI_TLS_KEY_FILE"
	case c.AuthFile != "":
		p.Problem, p.Fix = open, "set KAI_AUTH_MODE=required once all clients authenticate"
	case c.TLSClientCAFile != "":
		p.Problem = open
		p.Fix = "set KAI_TLS_MODE and KAI_TLS_CLIENT_CERT_MODE to required once all clients have certificates"
	default:
		p.Problem, p.Fix = open, "set KAI_AUTH_FILE, or require client certificates with KAI_TLS_CLIENT_CA_FILE"
	}
	return p
}

func (c Config) peerPort() Port {
	return c.clusterPort(false, "anyone who can connect can act as a replica")
}

func (c Config) gossipPort() Port {
	hasKey := len(c.GossipKey) > 0 && !(c.ClusterTLSMode.Migrating() && c.GossipKeyIsNew)
	return c.clusterPort(hasKey, "anyone who can connect can join the cluster or declare nodes dead")
}

func (c Config) clusterPort(hasKey bool, problem string) Port {
	switch {
	case hasKey || c.HasClusterCredential() && !c.ClusterTLSMode.Migrating():
		return Port{Protected: true, Encrypted: true}
	case c.ClusterTLSMode == ClusterTLSAccept:
		return Port{Problem: problem, Fix: "restart all nodes with KAI_CLUSTER_TLS_MODE=send, and then with require"}
	case c.ClusterTLSMode == ClusterTLSSend:
		return Port{Problem: problem, Fix: "restart all nodes with KAI_CLUSTER_TLS_MODE=require"}
	}
	return Port{Problem: problem,
		Fix: "set KAI_CLUSTER_SECRET (kai keygen); in a running cluster, start with KAI_CLUSTER_TLS_MODE=accept"}
}

// adminPort is always protected: without a token, it serves only probes and metrics to other machines.
func (c Config) adminPort() Port {
	p := Port{Protected: true, Encrypted: c.AdminTLSCertFile != ""}
	if !p.Encrypted {
		p.Problem, p.Fix = "tokens travel in plaintext", "set KAI_ADMIN_TLS_CERT_FILE and KAI_ADMIN_TLS_KEY_FILE"
	}
	if !p.Encrypted && !c.acceptsTokens() {
		p.Problem = "metrics travel in plaintext"
	}
	return p
}

// acceptsTokens reports whether a command on another machine can authenticate itself to the admin port.
func (c Config) acceptsTokens() bool {
	return c.AdminToken.IsSet() || c.AdminReadToken.IsSet() || len(c.ClusterSecret) > 0
}
