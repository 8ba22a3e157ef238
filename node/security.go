package node

import (
	"log/slog"

	"kai/node/console"
	"kai/node/internal/frontend/memcache"
	"kai/node/internal/host/config"
	"kai/node/internal/host/trust"
	"kai/node/internal/ops/health"
	"kai/node/internal/ops/web"
)

// restrictPeerPorts applies config.RestrictPeerPorts, and logs how to open the ports that it closes.
func restrictPeerPorts(cfg Config, log *slog.Logger) (Config, error) {
	restricted, err := config.RestrictPeerPorts(cfg)
	if restricted.PeerListen != cfg.PeerListen || restricted.GossipListen != cfg.GossipListen {
		log.Info("the peer and gossip ports stay on loopback, because this node has no cluster secret",
			"fix", "to let other nodes join, give all the same KAI_CLUSTER_SECRET (kai keygen)")
	}
	return restricted, err
}

// loadCredentials reads the tokens and the files of the client port, and logs probable mistakes, also after a reload.
func (n *node) loadCredentials() (clients memcache.Security, err error) {
	if clients, err = n.cfg.ClientSecurity(&n.files); err != nil {
		return clients, err
	}
	if n.credentials, err = n.cfg.Credentials(&n.files, clients.Users); err != nil {
		return clients, err
	}
	if table := clients.Users; table != nil {
		n.userUsage = func() []console.UserUsage { return table().Usage() }
	}
	warn := func() {
		for _, w := range n.credentials.Warnings() {
			n.log.Warn("check this setting", "variable", w.Variable, "problem", w.Problem, "fix", w.Fix)
		}
	}
	warn()
	n.files.OnReload = warn
	return clients, n.protectAdminPort()
}

// protectAdminPort prepares the admin port's tokens and certificate.
func (n *node) protectAdminPort() error {
	derived, err := trust.AdminTokens(n.cfg.ClusterSecret)
	if err != nil {
		return err
	}
	n.access = &web.Access{Tokens: n.credentials.Tokens, ClusterTokens: derived}
	n.access.OnWrongToken = func() { n.wrongTokens.Add(1) }
	if n.cfg.AdminReadToken.IsSet() && !n.cfg.AdminToken.IsSet() {
		n.log.Warn("the admin port is read-only, so drain, recover, seal and restore will be refused",
			"fix", "set KAI_ADMIN_TOKEN as well as KAI_ADMIN_READ_TOKEN")
	}
	if n.cfg.AdminTLSCertFile == "" {
		return nil
	}
	pair, err := n.cfg.WatchAdminCertificate()
	if err != nil {
		return err
	}
	n.files.Add(pair)
	n.access.Certificate = pair.Get
	return nil
}

// loadTrust prepares the credentials of the peer and gossip ports.
func (n *node) loadTrust() (err error) {
	if n.trust, err = trust.Load(n.cfg); err != nil {
		return err
	}
	n.files.Add(n.trust.Files...)
	if mode := n.cfg.ClusterTLSMode; mode.Migrating() {
		n.log.Warn("this node still accepts peers without a credential; once all nodes run in this mode, "+
			"continue with the next KAI_CLUSTER_TLS_MODE (accept, send, require)", "mode", mode.String())
	}
	return nil
}

// reportExposedPorts logs the ports that listen beyond loopback without a credential or without encryption.
func (n *node) reportExposedPorts() {
	for _, p := range n.cfg.Ports() {
		details := []any{"port", p.Name, "listen", p.Listen, "problem", p.Problem, "fix", p.Fix}
		if p.Exposed && !p.Protected {
			n.log.Warn("a port listens beyond loopback without protection", details...)
		} else if p.Problem != "" {
			n.log.Info("a port listens beyond loopback without requiring TLS", details...)
		}
	}
}

// security describes the protection of the ports and the state of the files that the node reloads.
func (n *node) security() (s console.Security) {
	for _, p := range n.cfg.Ports() {
		s.Ports = append(s.Ports, console.PortSecurity(p))
	}
	for _, state := range n.files.States() {
		file := console.ReloadedFile{Setting: state.Variable}
		if state.Err != nil {
			file.Error = state.Err.Error()
		}
		if !state.Expires.IsZero() {
			file.Expires = &state.Expires
		}
		s.Files = append(s.Files, file)
	}
	return s
}

// reportCredentials adds what kai doctor checks of the tokens and users.
func (n *node) reportCredentials(r *health.Report) {
	r.Digests = n.credentials.Digests()
	if n.userUsage != nil {
		r.Users = n.userUsage()
	}
	for _, w := range n.credentials.Warnings() {
		r.CredentialWarnings = append(r.CredentialWarnings,
			health.CredentialWarning{Setting: w.Variable, Problem: w.Problem, Fix: w.Fix})
	}
}
