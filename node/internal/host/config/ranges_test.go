package config

import (
	"strings"
	"testing"
)

func TestProxyProtocolRanges(t *testing.T) {
	for text, want := range map[string]string{
		"":                              "",
		"10.1.2.3/16, 192.0.2.1,":       "10.1.0.0/16,192.0.2.1/32",
		"fd00::1 ::ffff:10.0.0.0/104\n": "fd00::1/128,10.0.0.0/8",
	} {
		c, err := Load(map[string]string{"KAI_PROXY_PROTOCOL_FROM": text})
		if got := c.ProxyProtocolFrom.String(); err != nil || got != want {
			t.Errorf("%q: got %q, %v, want %q", text, got, err, want)
		}
	}
	for _, text := range []string{"true", "10.0.0.0/33", "10.0.0.1:80"} {
		if _, err := Load(map[string]string{"KAI_PROXY_PROTOCOL_FROM": text}); err == nil ||
			!strings.Contains(err.Error(), "CIDR") {
			t.Errorf("%q: %v", text, err)
		}
	}
}
