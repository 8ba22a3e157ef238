package node

import (
	"kai/node/console"
	"kai/node/internal/security/trust"
)

// protectAdminPort loads the admin port's credentials.
func (n *node) protectAdminPort() error {
	n.access = &console.Access{AdminTokens: n.cfg.AdminToken.Reveal(), ReadTokens: n.cfg.AdminReadToken.Reveal()}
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

// securityReporter implements console.SecurityReporter.
type securityReporter func() console.Security

func (f securityReporter) Security() console.Security { return f() }
