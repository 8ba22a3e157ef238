package config

import (
	"strings"
	"testing"
)

func TestPorts(t *testing.T) {
	const (
		secret    = "KAI_CLUSTER_SECRET=q83vEjRWeJCrze8SNFZ4kRI0VniQq83vAQIEBwsQFh0= "
		gossipKey = "KAI_GOSSIP_KEY=" + testKey + " "
		clientTLS = "KAI_TLS_CERT_FILE=/c KAI_TLS_KEY_FILE=/k "
		adminTLS  = "KAI_ADMIN_TLS_CERT_FILE=/c KAI_ADMIN_TLS_KEY_FILE=/k "
	)
	// One letter each for the client, peer, gossip and admin port: Warning, Note or nothing.
	for _, c := range [][2]string{
		{"", "WWWN"},
		{"KAI_LISTEN=127.0.0.2:1 KAI_ADMIN_LISTEN=[::1]:4", "-WW-"},
		{secret, "W--N"},
		{secret + "KAI_CLUSTER_TLS_MODE=accept", "WWWN"},
		{secret + gossipKey + "KAI_CLUSTER_TLS_MODE=send", "WW-N"},
		{secret + gossipKey + "KAI_CLUSTER_TLS_MODE=send KAI_GOSSIP_KEY_IS_NEW=true", "WWWN"},
		{secret + "KAI_CLUSTER_TLS_MODE=off", "WWWN"},
		{gossipKey, "WW-N"},
		{"KAI_AUTH_FILE=/u KAI_ADMIN_READ_TOKEN=" + testToken, "NWWN"},
		{"KAI_AUTH_FILE=/u KAI_AUTH_MODE=optional", "WWWN"},
		{clientTLS + adminTLS, "WWW-"},
		{clientTLS + "KAI_AUTH_FILE=/u KAI_TLS_MODE=optional", "NWWN"},
		{clientTLS + "KAI_TLS_CLIENT_CA_FILE=/ca", "-WWN"},
		{clientTLS + "KAI_TLS_CLIENT_CA_FILE=/ca KAI_TLS_MODE=optional", "WWWN"},
		{clientTLS + "KAI_TLS_CLIENT_CA_FILE=/ca KAI_TLS_CLIENT_CERT_MODE=optional", "WWWN"},
		{secret + clientTLS + adminTLS + "KAI_AUTH_FILE=/u KAI_ADMIN_TOKEN=" + testToken, "----"},
	} {
		environ := map[string]string{
			"KAI_LISTEN": ":1", "KAI_PEER_LISTEN": ":2", "KAI_GOSSIP_LISTEN": ":3", "KAI_ADMIN_LISTEN": "10.0.0.1:4",
		}
		for setting := range strings.FieldsSeq(c[0]) {
			name, value, _ := strings.Cut(setting, "=")
			environ[name] = value
		}
		cfg, err := Load(environ)
		if err != nil {
			t.Errorf("%s: %v", c[0], err)
			continue
		}
		got := ""
		for _, p := range cfg.Ports() {
			switch {
			case p.Problem == "" && (!p.Exposed || p.Protected && p.Encrypted):
				got += "-"
			case !strings.Contains(p.Fix, "KAI_"):
				got += "?"
			case p.Protected:
				got += "N"
			default:
				got += "W"
			}
		}
		if got != c[1] {
			t.Errorf("%s: %s, want %s", c[0], got, c[1])
		}
	}
}
