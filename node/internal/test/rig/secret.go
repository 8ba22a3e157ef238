//go:build linux

package rig

import (
	"net/http"
	"strings"

	"kai/node/internal/host/config"
	"kai/node/internal/host/trust"
)

// WiredSecret is the setting that a node beyond loopback starts with, unless its Env has another secret.
const WiredSecret = "KAI_CLUSTER_SECRET=q83vEjRWeJCrze8SNFZ4kRI0VniQq83vAQIEBwsQFh0="

// defaults returns the settings that precede n.Env.
func (n *Node) defaults() []string {
	if n.IP == "" || strings.HasPrefix(n.IP, "127.") {
		return nil
	}
	return []string{WiredSecret}
}

// token returns what a command in the node's environment would send to its admin port, or "".
func (n *Node) token() string {
	environ := map[string]string{}
	for _, setting := range append(n.defaults(), n.Env...) {
		name, value, _ := strings.Cut(setting, "=")
		environ[name] = value
	}
	if token := environ["KAI_ADMIN_TOKEN"]; token != "" || n.defaults() == nil {
		return token
	}
	cfg, _ := config.Load(map[string]string{"KAI_CLUSTER_SECRET": environ["KAI_CLUSTER_SECRET"]})
	if tokens, _ := trust.AdminTokens(cfg.ClusterSecret); len(tokens) > 0 {
		return tokens[0]
	}
	return "" // the node refuses the request, and says why
}

func (n *Node) authorize(r *http.Request) {
	if token := n.token(); token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
}
