// Package adminclient makes the client with which every command reaches admin ports: it selects the scheme, verifies
// certificates and sends the token.
package adminclient

import (
	"errors"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"kai/node/console"
	"kai/node/internal/host/config"
	hosttrust "kai/node/internal/host/trust"
)

// idleConnections is enough for the concurrent requests of a restore.
const idleConnections = 16

// New returns a client for address, which is host:port or an http:// or https:// URL. An empty address means the node
// that environ configures. Otherwise only the credentials are read, so that faults in other variables do not matter.
// A copy of the client with another Addr reaches another node of the cluster. keepAlive is for many requests in a row.
func New(address string, environ map[string]string, keepAlive bool) (console.Client, error) {
	used := environ
	if address != "" {
		used = only(environ, isAdminCredential)
	}
	cfg, err := config.Load(used)
	if err != nil {
		return console.Client{}, err
	}
	c := console.Client{Addr: cfg.AdminListen.Dial()}
	c.TLS = cfg.AdminTLSCertFile != "" || cfg.AdminTLSCAFile != "" || cfg.AdminTLSName != ""
	if address != "" {
		if err := setAddress(&c, address); err != nil {
			return c, err
		}
	}
	// Idle connections are dropped early: a POST is not retried if the node closes its connection at that moment.
	transport := &http.Transport{
		DisableKeepAlives: !keepAlive, MaxIdleConnsPerHost: idleConnections, IdleConnTimeout: 2 * time.Second,
	}
	if c.TLS {
		trust, err := newTrust(cfg, c.Addr, address == "")
		if err != nil {
			return c, err
		}
		transport.DialTLSContext = trust.dial
	}
	c.HTTP = &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	tokens := slices.Concat(cfg.AdminToken.Reveal(), cfg.AdminReadToken.Reveal(), clusterTokens(environ))
	if len(tokens) > 0 {
		c.HTTP.Transport = withToken(transport, tokens[0])
	}
	return c, nil
}

// clusterTokens returns the tokens that the cluster secret gives. A secret that cannot be read gives none, because the
// command may need no token.
func clusterTokens(environ map[string]string) []string {
	cfg, err := config.Load(only(environ, func(name string) bool { return strings.HasPrefix(name, "KAI_CLUSTER_SECRET") }))
	if err != nil {
		return nil
	}
	tokens, _ := hosttrust.AdminTokens(cfg.ClusterSecret)
	return tokens
}

func isAdminCredential(name string) bool {
	return strings.HasPrefix(name, "KAI_ADMIN_") && name != "KAI_ADMIN_LISTEN"
}

// only returns environ without those of Kai's variables that keep rejects.
func only(environ map[string]string, keep func(name string) bool) map[string]string {
	kept := map[string]string{}
	for _, s := range (config.Config{}).Settings() {
		if keep(s.Name) {
			kept[s.Name] = environ[s.Name]
		}
	}
	for name, value := range environ {
		if !strings.HasPrefix(name, "KAI_") { // paths may refer to HOME and others
			kept[name] = value
		}
	}
	return kept
}

// setAddress takes the address, and the scheme if there is one. Its errors do not quote what may hold a secret.
func setAddress(c *console.Client, address string) error {
	if strings.Contains(address, "@") {
		return errors.New("the admin address contains credentials: remove them, and set KAI_ADMIN_TOKEN")
	}
	if !strings.Contains(address, "://") {
		c.Addr = address
		return nil
	}
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.RawQuery != "" ||
		strings.Trim(u.Path, "/") != "" {
		return errors.New("the admin address is not host:port, http://host:port or https://host:port")
	}
	c.Addr, c.TLS = u.Host, u.Scheme == "https"
	return nil
}

func hostOf(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return strings.Trim(addr, "[]")
}
